package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// must stops the test at the first failure.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// describe says what is in a directory, with all that a copy has to keep.
func describe(t *testing.T, directory string) map[string]string {
	t.Helper()
	found, names := map[string]string{}, map[uint64]string{}
	must(t, filepath.WalkDir(directory, func(at string, _ fs.DirEntry, err error) error {
		name, _ := filepath.Rel(directory, at)
		if err != nil || name == "." {
			return err
		}
		var info unix.Stat_t
		if err := unix.Lstat(at, &info); err != nil {
			return err
		}
		text := fmt.Sprintf("%o %d:%d %d", info.Mode, info.Uid, info.Gid, info.Mtim.Nano())
		switch info.Mode & unix.S_IFMT {
		case unix.S_IFLNK:
			to, err := os.Readlink(at)
			found[name] = text + " -> " + to
			return err
		case unix.S_IFREG:
			if first := names[info.Ino]; first != "" {
				found[name] = "= " + first
				return nil
			}
			names[info.Ino] = name
			data, err := os.ReadFile(at)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %d bytes %q, sparse %v", len(data), bytes.Trim(data, "\x00"), info.Blocks*512 < info.Size)
		}
		if info.Mode&unix.S_IFMT == unix.S_IFREG || info.Mode&unix.S_IFMT == unix.S_IFDIR {
			file, err := os.Open(at)
			if err != nil {
				return err
			}
			defer file.Close()
			all, err := attributes(int(file.Fd()))
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %q", all)
		}
		found[name] = text
		return nil
	}))
	return found
}

// filled returns a directory with files of all kinds.
func filled(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must(t,
		os.MkdirAll(at("rootfs/etc"), 0o755), os.Mkdir(at("rootfs/tmp"), 0o777), os.Chmod(at("rootfs/tmp"), 0o777|os.ModeSticky),
		os.WriteFile(at("rootfs/etc/motd"), []byte("hi"), 0o640), os.Chown(at("rootfs/etc/motd"), 1000, 5000),
		os.Link(at("rootfs/etc/motd"), at("rootfs/again")), os.Symlink("/etc/shadow", at("rootfs/link")), os.Lchown(at("rootfs/link"), 7, 8),
		os.WriteFile(at("rootfs/ping"), []byte("x"), 0o755), os.Chown(at("rootfs/ping"), 1, 1), os.Chmod(at("rootfs/ping"), 0o755|os.ModeSetuid),
		os.WriteFile(at("rootfs/caf\xe9 \n="), nil, 0o600), unix.Mkfifo(at("rootfs/pipe"), 0o622),
		unix.Mknod(at("rootfs/deleted"), unix.S_IFCHR, 0),
		os.WriteFile(at("rootfs/big"), bytes.Repeat([]byte("0123456789"), 100_000), 0o600),
		os.WriteFile(at("rootfs/disk"), []byte("begin"), 0o600),
	)
	disk, err := os.OpenFile(at("rootfs/disk"), os.O_WRONLY, 0)
	must(t, err)
	_, err = disk.WriteAt([]byte("middle"), 4<<20)
	must(t, err, disk.Truncate(32<<20+1), disk.Close())
	// cap_net_raw as setcap writes it.
	capability := []byte{1, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}
	for name, value := range map[string][]byte{"security.capability": capability, "user.a=b": []byte("1\x00"), "trusted.x": []byte("2")} {
		if err := unix.Setxattr(at("rootfs/ping"), name, value, 0); err != nil {
			t.Logf("%s is not tried: %v", name, err)
		}
	}
	// What new files inherit here: everybody may read, and user 42 may write.
	acl := []byte{2, 0, 0, 0, 1, 0, 7, 0, 255, 255, 255, 255, 2, 0, 6, 0, 42, 0, 0, 0, 4, 0, 5, 0, 255, 255, 255, 255, 16, 0, 7, 0, 255, 255, 255, 255, 32, 0, 5, 0, 255, 255, 255, 255}
	if err := unix.Setxattr(at("rootfs/etc"), inheritACL, acl, 0); err != nil {
		t.Logf("access lists are not tried: %v", err)
	}
	for _, name := range []string{"rootfs/etc/motd", "rootfs/etc", "rootfs"} {
		must(t, os.Chtimes(at(name), time.Time{}, time.Unix(1_700_000_000, 123)))
	}
	return dir
}

//test:norace
func TestTarOmitsHolesDevicesAndAnEmptyLostAndFound(t *testing.T) {
	from := filled(t)
	// Nothing of these has a meaning elsewhere.
	must(t, os.Mkdir(filepath.Join(from, "lost+found"), 0o700))
	must(t, unix.Mknod(filepath.Join(from, "rootfs/null"), unix.S_IFCHR, int(unix.Mkdev(1, 3))))
	var out bytes.Buffer
	must(t, PackAs(t.Context(), from, "top", nil, &out))
	if out.Len() > 2<<20 {
		t.Errorf("the tar has %d bytes, so it includes holes", out.Len())
	}
	found := describe(t, unpacked(t, out.Bytes()))
	for name, want := range map[string]bool{"top/lost+found": false, "top/rootfs/null": false, "top/rootfs/deleted": true} {
		if _, has := found[name]; has != want {
			t.Errorf("%s is in the tar: %t", name, has)
		}
	}
}

func TestPackingAndUnpackingAllowTheSameDepth(t *testing.T) {
	dir := t.TempDir()
	deepest := strings.Repeat("d/", MaxDepth-2) + "d"
	must(t, os.MkdirAll(dir+"/"+deepest, 0o755), PackAs(t.Context(), dir, "", nil, io.Discard), os.Mkdir(dir+"/"+deepest+"/e", 0o755))
	if err := PackAs(t.Context(), dir, "", nil, io.Discard); !errors.Is(err, api.TooLarge) || !strings.Contains(err.Error(), `"d/d/d/`) {
		t.Errorf("one more level is packed: %v", err)
	}

	tree, err := OpenTree(t.TempDir())
	must(t, err)
	defer tree.Close()
	add := func(name string, kind byte) error {
		return tree.Add(name, "", &tar.Header{Typeflag: kind, Mode: 0o755, Uid: os.Getuid(), Gid: os.Getgid()}, strings.NewReader(""))
	}
	must(t, add(deepest, tar.TypeDir), add(deepest+"/f", tar.TypeReg))
	for _, err := range []error{add(deepest+"/e", tar.TypeDir), add(deepest+"/e/f", tar.TypeReg)} {
		if !errors.Is(err, api.TooLarge) {
			t.Errorf("one more level is unpacked: %v", err)
		}
	}
}

// TestNoRaceLeadsTheSenderOutOfItsDirectory puts a link in the place of a directory and of a file, again and again.
func TestNoRaceLeadsTheSenderOutOfItsDirectory(t *testing.T) {
	outside, dir := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(outside+"/f", []byte("a secret of the host"), 0o600))
	must(t, os.Mkdir(dir+"/x", 0o755), os.WriteFile(dir+"/x/f", []byte("x"), 0o600), os.Symlink(outside, dir+"/y"))
	must(t, os.WriteFile(dir+"/g", []byte("x"), 0o600), os.Symlink(outside+"/f", dir+"/h"))
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			default:
				_ = unix.Renameat2(unix.AT_FDCWD, dir+"/x", unix.AT_FDCWD, dir+"/y", unix.RENAME_EXCHANGE)
				_ = unix.Renameat2(unix.AT_FDCWD, dir+"/g", unix.AT_FDCWD, dir+"/h", unix.RENAME_EXCHANGE)
			}
		}
	}()
	for range 500 {
		var sent bytes.Buffer
		if err := PackAs(t.Context(), dir, "", nil, &sent); err != nil || bytes.Contains(sent.Bytes(), []byte("secret")) {
			t.Fatalf("it sends %q, %v", sent.Bytes(), err)
		}
	}
	close(done)
	<-ended
}
