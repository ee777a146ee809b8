package pack

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func packed(t *testing.T, dir, name string) []byte {
	t.Helper()
	var out bytes.Buffer
	w := New(t.Context(), &out)
	if err := errors.Join(w.Add(dir, name), w.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestTarPreservesContentAndMetadata(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "bin", "sh")
	if err := os.Mkdir(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("shell"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{
		os.Chmod(file, 0o755|os.ModeSetuid), os.Link(file, filepath.Join(dir, "bin", "zz")), os.Symlink("/bin/sh", filepath.Join(dir, "link")),
		unix.Mkfifo(filepath.Join(dir, "pipe"), 0o600), os.Chtimes(file, time.Time{}, time.Unix(1_700_000_000, 5)),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	hasAttributes := unix.Setxattr(file, "user.a", []byte("1\x00"), 0) == nil
	data := packed(t, dir, "rootfs")
	var got []string
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		head, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(r)
		got = append(got, strings.TrimSpace(fmt.Sprintf("%c %s %s %s", head.Typeflag, head.Name, head.Linkname, body)))
		if head.Uid != os.Getuid() || head.Gid != os.Getgid() {
			t.Errorf("%s belongs to %d:%d", head.Name, head.Uid, head.Gid)
		}
		if head.Name == "rootfs/bin/sh" && (head.Mode != 0o4755 || head.ModTime.UnixNano() != 1_700_000_000_000_000_005 || hasAttributes && head.PAXRecords["SCHILY.xattr.user.a"] != "1\x00") {
			t.Errorf("the file is %+v", head)
		}
	}
	want := "5 rootfs/\n5 rootfs/bin/\n0 rootfs/bin/sh  shell\n1 rootfs/bin/zz rootfs/bin/sh\n2 rootfs/link /bin/sh\n6 rootfs/pipe"
	if strings.Join(got, "\n") != want {
		t.Errorf("it has\n%s", strings.Join(got, "\n"))
	}
	if err := os.Chtimes(file, time.Now(), time.Time{}); err != nil { // simulates a read
		t.Fatal(err)
	}
	if !bytes.Equal(data, packed(t, dir, "rootfs")) {
		t.Error("once more it is another tar")
	}
}
