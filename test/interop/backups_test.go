package interop

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// A running container, and a volume whose files Incus has shifted for it, are moved to our daemon and back. Debian's client
// talks to both.
//
//test:long
func TestAContainerAndItsVolumeMoveFromIncusAndBack(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "pivot_root"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	client, image, files := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t), t.TempDir()
	dir, _ := startIncus(t)
	s := servers.New(t, binaries.Dir, 1)[0]
	s.Start()
	t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
	incus, ours := &daemon{t: t, dir: dir, client: client, conf: t.TempDir()}, &daemon{t: t, dir: s.Dir, client: client, conf: t.TempDir()}
	run := func(d *daemon, script string) {
		t.Helper()
		d.mustRun(strings.ReplaceAll(script, "$FILES", files))
	}
	for _, d := range []*daemon{incus, ours} {
		t.Cleanup(func() { d.try("incus stop --all --force") })
		run(d, "admin waitready --timeout 90\nstorage create p dir\nprofile device add default root disk path=/ pool=p")
	}
	writeVolume(t, files+"/seed.tar")
	const export = `
		export c $FILES/c.tar.gz
		storage volume export p v $FILES/v.tar.gz
		delete --force c
		storage volume delete p v`
	const restore = `
		storage volume import p $FILES/v.tar.gz
		import $FILES/c.tar.gz
		snapshot list c -f csv => s0,
		storage volume snapshot list p v -f csv => s0,
		start c
		exec c -- busybox stat -c %u:%g:%a /root/configure => 7:8:755
		exec c -- busybox stat -c %u:%g:%a /v/setuid => 1234:2345:4555`

	run(incus, `
		image import `+image+` --alias tiny
		storage volume import p $FILES/seed.tar v
		create tiny c
		storage volume attach p v c v /v
		start c
		exec c -- busybox chown 7:8 /root/configure
		snapshot create c s0
		storage volume snapshot create p v s0
		storage volume get p v volatile.idmap.last => "Hostid":`+export)
	run(ours, restore+"\nstorage volume export p v $FILES/here.tar --compression none"+
		strings.ReplaceAll(export, ".tar.gz", ".back.tar.gz"))
	run(incus, strings.ReplaceAll(restore, ".tar.gz", ".back.tar.gz")+`
		stop --force c
		snapshot restore c s0
		storage volume export p v $FILES/again.tar.gz`)
	run(ours, "storage volume import p $FILES/again.tar.gz\nstorage volume export p v $FILES/again.tar --compression none")

	want := readVolume(t, files+"/seed.tar", "backup/volume/")
	for _, file := range []string{"here.tar", "again.tar"} {
		for _, state := range []string{"backup/volume/", "backup/volume-snapshots/s0/"} {
			if got := readVolume(t, files+"/"+file, state); !maps.Equal(got, want) {
				t.Errorf("%s in %s:\n got %q\nwant %q", state, file, got, want)
			}
		}
	}
}

// writeVolume writes the archive of a volume with every kind of metadata.
func writeVolume(t *testing.T, path string) {
	const (
		index  = "{name: v, backend: dir, pool: p, type: custom, optimized: false, config: {volume: {name: v, type: custom, content_type: filesystem}}}"
		netRaw = "\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
		others = "\x05\x00\xff\xff\xff\xff" // r-x, for an entry without an ID
		acl    = "\x02\x00\x00\x00" + "\x01\x00" + others + "\x02\x00\x05\x00\x09\x00\x00\x00" + "\x04\x00" + others + "\x10\x00" + others + "\x20\x00" + others
	)
	out, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(out)
	add := func(head tar.Header, content string) {
		head.Name, head.Size = "backup/"+head.Name, int64(len(content))
		err = errors.Join(err, w.WriteHeader(&head))
		_, failed := io.WriteString(w, content)
		err = errors.Join(err, failed)
	}
	add(tar.Header{Name: "index.yaml", Mode: 0o644}, index)
	add(tar.Header{Name: "volume/", Mode: 0o755}, "")
	add(tar.Header{Name: "volume/dir/", Mode: 0o555, Uid: 5, PAXRecords: map[string]string{"SCHILY.xattr.system.posix_acl_default": acl}}, "")
	add(tar.Header{Name: "volume/setuid", Mode: 0o4555, Uid: 1234, Gid: 2345, PAXRecords: map[string]string{
		"SCHILY.xattr.security.capability": netRaw, "SCHILY.xattr.system.posix_acl_access": acl, "SCHILY.xattr.user.note": "hello",
	}}, "program")
	add(tar.Header{Name: "volume/sparse", Mode: 0o644}, "start"+strings.Repeat("\x00", 1<<20)+"end")
	add(tar.Header{Name: "volume/symlink", Typeflag: tar.TypeSymlink, Linkname: "sparse", Mode: 0o777, Uid: 3, Gid: 4}, "")
	add(tar.Header{Name: "volume/twin", Typeflag: tar.TypeLink, Linkname: "backup/volume/sparse", Mode: 0o644}, "")
	if err := errors.Join(err, w.Close(), out.Close()); err != nil {
		t.Fatal(err)
	}
}

// readVolume describes the entries below a prefix in an uncompressed archive.
func readVolume(t *testing.T, path, prefix string) map[string]string {
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	entries := map[string]string{}
	for r := tar.NewReader(file); ; {
		head, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		} else if err != nil {
			t.Fatal(err)
		}
		content, _ := io.ReadAll(r) // an error shows in the comparison
		maps.DeleteFunc(head.PAXRecords, func(key, _ string) bool { return !strings.HasPrefix(key, "SCHILY.") })
		if name, ok := strings.CutPrefix(head.Name, prefix); ok {
			entries[name] = fmt.Sprintf("%d:%d %o %s %v %d %s", head.Uid, head.Gid, head.Mode, strings.TrimPrefix(head.Linkname, prefix), head.PAXRecords,
				len(content), strings.ReplaceAll(string(content), "\x00", ""))
		}
	}
}
