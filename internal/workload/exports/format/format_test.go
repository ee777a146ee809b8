package format

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/allowance"
)

const (
	instanceIndex = "{name: c, type: container, config: {container: {config: {}}}}"
	volumeIndex   = "{name: v, type: custom, snapshots: [s], config: {volume: {config: {}}, volume_snapshots: [{name: v/s}]}}"
	shiftedMap    = `'[{"Isuid":true,"Isgid":true,"Hostid":1000000,"Nsid":0,"Maprange":1000000000}]'`
)

// An entry is a header with its content.
type entry struct {
	tar.Header
	content string
}

func file(name, content string) entry {
	return entry{tar.Header{Name: "backup/" + name, Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(content))}, content}
}

func special(kind byte, name, target string) entry {
	return entry{Header: tar.Header{Name: "backup/" + name, Typeflag: kind, Mode: 0o755, Linkname: target}}
}

func dir(name string) entry { return special(tar.TypeDir, name, "") }

func tarOf(t testing.TB, index string, entries ...entry) []byte {
	return tarOfEntries(t, append([]entry{file("index.yaml", index)}, entries...)...)
}

func tarOfEntries(t testing.TB, entries ...entry) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, e := range entries {
		must(t, w.WriteHeader(&e.Header))
		_, err := io.WriteString(w, e.content)
		must(t, err)
	}
	must(t, w.Close())
	return out.Bytes()
}

func gzipped(data []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(data)
	w.Close()
	return out.Bytes()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func needRoot(t testing.TB) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files to other users")
	}
}

// unpackAll unpacks each state into a directory named by its number.
func unpackAll(ctx context.Context, archive []byte, into string, limit int64) error {
	r, err := Open(ctx, allowance.Unlimited, bytes.NewReader(archive), &testDisk{room: 64 << 20}, nil)
	if err != nil {
		return err
	}
	defer r.Close()
	for err == nil && r.Remaining() > 0 {
		var s State
		if s, err = r.Next(); err == nil && r.Index.IsBlock() {
			_, _, err = r.Image(s, limit)
		} else if at := filepath.Join(into, fmt.Sprint(s)); err == nil {
			err = cmp.Or(os.Mkdir(at, 0o711), r.Unpack(ctx, s, at, limit))
		}
	}
	if err == nil {
		err = r.Finish()
	}
	return r.Explain(err)
}

func acl(user uint32) string {
	out := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][2]uint32{{0x01, ^uint32(0)}, {0x02, user}, {0x04, ^uint32(0)}, {0x10, ^uint32(0)}, {0x20, ^uint32(0)}} {
		out = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(out, e[0]|5<<16), e[1])
	}
	return string(out)
}

// netRaw is the capability cap_net_raw=ep in revision 2, and shiftedNetRaw the same for the root user 1000000.
var (
	netRaw        = "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14)
	shiftedNetRaw = "\x01\x00\x00\x03" + netRaw[4:] + "\x40\x42\x0f\x00"
)

// describe returns what must survive of a file.
func describe(t *testing.T, path string) string {
	var info unix.Stat_t
	must(t, unix.Lstat(path, &info))
	text := fmt.Sprintf("%d:%d %o links=%d", info.Uid, info.Gid, info.Mode&0o7777, info.Nlink)
	for _, name := range []string{"security.capability", "system.posix_acl_access"} {
		value := make([]byte, 100)
		n, _ := unix.Lgetxattr(path, name, value)
		text += fmt.Sprintf(" %x", value[:max(n, 0)])
	}
	return text
}

func shiftedFile(name string) entry {
	e := file(name, "x")
	e.Uid, e.Gid, e.Mode = 2001000, 1002000, 0o4555 // the user would be translated twice by way of its second name
	e.PAXRecords = map[string]string{xattr + "security.capability": shiftedNetRaw, xattr + "system.posix_acl_access": acl(1000005)}
	return e
}

func TestOwnersAreTranslatedWithTheMapOfEachState(t *testing.T) {
	needRoot(t)
	index := strings.Replace(volumeIndex, "config: {}", "config: {volatile.idmap.last: "+shiftedMap+"}", 1)
	into := t.TempDir()
	must(t, unpackAll(t.Context(), tarOf(t, index,
		shiftedFile("volume/f"), special(tar.TypeLink, "volume/g", "backup/volume/f"),
		shiftedFile("volume-snapshots/s/f"), special(tar.TypeLink, "volume-snapshots/s/g", "backup/volume-snapshots/s/f"),
	), into, 0))
	want := fmt.Sprintf("1001000:2000 4555 links=2 %x %x", netRaw, acl(5))
	if got := describe(t, into+"/1/f"); got != want {
		t.Errorf("the volume has %s, want %s", got, want)
	}
	if got := describe(t, into+"/0/f"); !strings.HasPrefix(got, "2001000:1002000 ") {
		t.Errorf("the snapshot without a map has %s", got)
	}

	x, err := parseIndex([]byte(index))
	must(t, err)
	ids, err := x.IDMap(x.Current())
	must(t, err)
	must(t, ids.UnshiftDir(t.Context(), into+"/0"))
	if got := describe(t, into+"/0/f"); got != want {
		t.Errorf("translated in place, the file has %s, want %s", got, want)
	}
}

func TestTheOwnerOfTheRootfsTellsWhetherAnInstanceIsShifted(t *testing.T) {
	needRoot(t)
	index := strings.Replace(instanceIndex, "config: {}", "config: {volatile.last_state.idmap: "+shiftedMap+"}", 1)
	for owner, want := range map[int]string{0: "2001000:1002000 ", 1000000: "1001000:2000 "} {
		into, top := t.TempDir(), dir("container/rootfs")
		top.Uid = owner
		must(t, unpackAll(t.Context(), tarOf(t, index, top, shiftedFile("container/rootfs/f")), into, 0))
		if got := describe(t, into+"/0/rootfs/f"); !strings.HasPrefix(got, want) {
			t.Errorf("below a rootfs of user %d, the file has %s", owner, got)
		}
	}
}

// Incus writes the owners of a shifted instance as on the host, but its ACLs and capabilities as the container sees them.
func TestTheACLsOfAnInstanceAreNotTranslatedAgain(t *testing.T) {
	needRoot(t)
	index := strings.Replace(instanceIndex, "config: {}", "config: {volatile.last_state.idmap: "+shiftedMap+"}", 1)
	into, top, f := t.TempDir(), dir("container/rootfs"), shiftedFile("container/rootfs/f")
	top.Uid = 1000000
	f.PAXRecords[xattr+"system.posix_acl_access"] = acl(5001000)
	must(t, unpackAll(t.Context(), tarOf(t, index, top, f), into, 0))
	want := fmt.Sprintf("1001000:2000 4555 links=1 %x %x", shiftedNetRaw, acl(5001000))
	if got := describe(t, into+"/0/rootfs/f"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestASparseFileMayBeFarLongerThanItsDisk(t *testing.T) {
	needRoot(t)
	from := t.TempDir()
	must(t, cmp.Or(os.WriteFile(from+"/lastlog", nil, 0o600), os.Truncate(from+"/lastlog", 100<<20)))
	index, err := parseIndex([]byte("{type: custom, config: {volume: {}}}"))
	must(t, err)
	var archive bytes.Buffer
	w, err := NewWriter(&archive, index)
	must(t, err)
	must(t, cmp.Or(w.Add(t.Context(), 0, from), w.Close()))
	must(t, unpackAll(t.Context(), archive.Bytes(), t.TempDir(), 4096))

	zeros := tarOf(t, "{type: custom, config: {volume: {}}}", file("volume/zeros", strings.Repeat("\x00", 5<<20)))
	if err := unpackAll(t.Context(), zeros, t.TempDir(), 4096); !errors.Is(err, api.ProjectLimit) || !strings.Contains(err.Error(), "volume/zeros") {
		t.Errorf("zeros that are no hole: %v", err)
	}
}

func TestAnInstanceSurvivesARoundTrip(t *testing.T) {
	needRoot(t)
	first, second := t.TempDir(), t.TempDir()
	must(t, unpackAll(t.Context(), tarOf(t, instanceIndex,
		file("container/templates/a.tpl", "a"), special(tar.TypeSymlink, "container/metadata.yaml", "/etc/passwd"),
		shiftedFile("container/rootfs/f"), special(tar.TypeLink, "container/rootfs/d/g", "backup/container/rootfs/f"),
		file("container/rootfs/sparse", "start"+strings.Repeat("\x00", 4<<20)),
	), first, 1<<20))
	index, err := parseIndex([]byte(instanceIndex))
	must(t, err)
	var archive bytes.Buffer
	w, err := NewWriter(&archive, index)
	must(t, err)
	must(t, cmp.Or(w.Add(t.Context(), 0, first+"/0"), w.Close()))
	if archive.Len() > 1<<20 || !bytes.Contains(archive.Bytes(), []byte("backup/container/backup.yaml")) {
		t.Errorf("the archive has %d bytes, and should have a backup.yaml and no hole", archive.Len())
	}
	must(t, unpackAll(t.Context(), archive.Bytes(), second, 1<<20))
	for _, name := range []string{"rootfs/f", "rootfs/d/g", "rootfs/sparse", "templates/a.tpl"} {
		before, err := os.ReadFile(first + "/0/" + name)
		after, err2 := os.ReadFile(second + "/0/" + name)
		must(t, cmp.Or(err, err2))
		if was, is := describe(t, first+"/0/"+name), describe(t, second+"/0/"+name); was != is || !bytes.Equal(before, after) {
			t.Errorf("%s was %s with %d bytes, and is %s with %d", name, was, len(before), is, len(after))
		}
	}
	if entries, _ := os.ReadDir(second + "/0"); len(entries) != 2 {
		t.Errorf("the instance has %v beside its rootfs and templates", entries)
	}
}

func TestEveryTruncationAndAWrongChecksumAreNoticed(t *testing.T) {
	needRoot(t)
	plain := tarOf(t, volumeIndex, file("volume-snapshots/s/f", "one"), file("volume/f", "two"))
	packed := gzipped(plain)
	damaged := [][]byte{append(bytes.Clone(packed[:len(packed)-8]), 0, 0, 0, 0, 0, 0, 0, 0)}
	for n := 0; n < len(plain); n += 256 {
		damaged = append(damaged, plain[:max(n, 1)], gzipped(plain[:n]))
	}
	for n := len(packed) - 1; n > 0; n -= 7 {
		damaged = append(damaged, packed[:n])
	}
	for n, archive := range damaged {
		err := unpackAll(t.Context(), archive, t.TempDir(), 0)
		if !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), "truncated") && !strings.Contains(err.Error(), "Unsupported compression") {
			t.Errorf("archive %d of %d bytes: %v", n, len(archive), err)
		}
	}
	must(t, unpackAll(t.Context(), packed, t.TempDir(), 0))
}

func TestAnEmptyArchiveIsReportedAsSuch(t *testing.T) {
	_, err := Open(t.Context(), allowance.Unlimited, strings.NewReader(""), nil, nil)
	if !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), "is empty") {
		t.Errorf("got %v", err)
	}
}

func TestInvalidArchivesAreRefused(t *testing.T) {
	needRoot(t)
	outside := t.TempDir()
	root := dir("container/rootfs")
	for want, archive := range map[string][]byte{
		"missing required information":           tarOf(t, "{name: c, type: container}"),
		"virtual machine":                        tarOf(t, "{type: virtual-machine}"),
		"part of its own value":                  tarOf(t, "{name: &a [*a]}"),
		"repeat too much":                        tarOf(t, "[&a "+strings.Repeat("a", 1<<20)+strings.Repeat(", *a", 10)+"]"),
		"already defined":                        tarOf(t, strings.Repeat("k: v\n", 5000)),
		"version 3 of LXD":                       tarOf(t, "{config: {version: 3}}"),
		"is missing at":                          tarOfEntries(t, root),
		"index.yaml in the archive is too large": tarOf(t, "["+strings.Repeat("a,", 300_000)+"]"),
		`"../s" is not a file name`:              tarOf(t, strings.Replace(volumeIndex, "[s]", "[../s]", 1)),
		"listed twice":                           tarOf(t, strings.Replace(volumeIndex, "[s]", "[s, s]", 1)),
		"it lacks backup/volume-snapshots/s":     tarOf(t, volumeIndex, dir("volume")),
		"ID map":                                 tarOf(t, strings.Replace(instanceIndex, "{}", `{volatile.last_state.idmap: '[{"Nsid":-1}]'}`, 1), root),
		"does not match its index":               tarOf(t, instanceIndex, root, file("x", ""), file("container/rootfs/late", "")),
		`"backup/../../x" leads outside`:         tarOf(t, instanceIndex, root, file("../../x", "")),
		`rootfs/hard" leads outside`:             tarOf(t, instanceIndex, root, special(tar.TypeLink, "container/rootfs/hard", "/etc/passwd")),
		`rootfs/meta" leads outside`:             tarOf(t, instanceIndex, root, special(tar.TypeLink, "container/rootfs/meta", "backup/container/metadata.yaml")),
		"component that is not a directory":      tarOf(t, instanceIndex, root, special(tar.TypeSymlink, "container/rootfs/l", outside), file("container/rootfs/l/x", "")),
		`rootfs" is not a directory`:             tarOf(t, instanceIndex, special(tar.TypeSymlink, "container/rootfs", outside), file("container/rootfs/x", "")),
		"has no rootfs":                          tarOf(t, instanceIndex, file("container/metadata.yaml", "")),
		"larger than the disk size":              tarOf(t, instanceIndex, file("container/rootfs/x", strings.Repeat("x", 1<<20))),
	} {
		if err := unpackAll(t.Context(), archive, t.TempDir(), 1<<20); !errors.As(err, new(*api.Error)) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if entries, _ := os.ReadDir(outside); len(entries) > 0 {
		t.Errorf("an archive has written %v outside", entries)
	}
}

func FuzzUnpack(f *testing.F) {
	needRoot(f)
	f.Add(tarOf(f, instanceIndex, special(tar.TypeSymlink, "container/rootfs/l", "../.."), shiftedFile("container/rootfs/f")))
	f.Add(gzipped(tarOf(f, volumeIndex, dir("volume-snapshots/s"), file("volume/f", "x"), special(tar.TypeLink, "volume/g", "backup/volume/f"))))
	f.Add(tarOfEntries(f, dir("container/rootfs"), file("container/backup.yaml", "{container: {}}"), file("index.yaml", "{name: c}")))
	f.Add(tarOf(f, "{type: custom, config: {volume: {content_type: block}}}", file("volume.img", "x")))
	f.Fuzz(func(t *testing.T, archive []byte) {
		into := t.TempDir()
		if err := unpackAll(t.Context(), archive, into, 1<<20); err != nil && !errors.As(err, new(*api.Error)) {
			t.Errorf("an error without a reason: %v", err)
		}
		entries, _ := os.ReadDir(into)
		for _, e := range entries {
			if strings.Trim(e.Name(), "0123456789") != "" {
				t.Errorf("%q was written beside the states", e.Name())
			}
		}
	})
}

func FuzzIndex(f *testing.F) {
	f.Add(instanceIndex)
	f.Add("config:\n  container: &a\n    description: |-\n      \tx\n  instance: *a\n")
	f.Add(strings.Replace(volumeIndex, "config: {}", "config: {volatile.idmap.last: "+shiftedMap+"}", 1))
	f.Fuzz(func(t *testing.T, text string) {
		x, err := parseIndex([]byte(text))
		if err != nil || x.complete() != nil {
			return
		}
		if x.hasConfigFile() {
			_ = x.checkConfigFile([]byte(text)) // it must not panic
		}
		for s := range x.Current() + 1 {
			_, _ = x.IDMap(s) // it must not panic
			if name := x.entry(s); filepath.Clean(name) != name || strings.Count(name, "/") > 2 {
				t.Errorf("state %d is in %q", s, name)
			}
		}
	})
}
