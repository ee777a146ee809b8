package runtime

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"
)

// openFiles opens the files of a container as a client.
func openFiles(t *testing.T, r *Runtime, s Spec) *sftp.Client {
	t.Helper()
	served, err := r.Files(soon(t), s)
	must(t, err)
	t.Cleanup(func() { must(t, served.Close()) })
	c, err := sftp.NewClientPipe(served, served)
	must(t, err)
	return c
}

// eachKind runs a test with containers that run and that do not, with IDs of their own and without.
func eachKind(t *testing.T, test func(t *testing.T, r *Runtime, s Spec)) {
	for name, c := range map[string]struct{ running, privileged bool }{
		"running": {true, false}, "stopped": {false, false}, "running privileged": {true, true}, "stopped privileged": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			r, s := newContainer(t)
			s.Privileged = c.privileged
			if c.running {
				start(t, r, s)
			}
			test(t, r, s)
		})
	}
}

func read(c *sftp.Client, path string) (string, error) {
	f, err := c.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	return string(b), err
}

func TestFilesBelongToTheIDsOfTheContainer(t *testing.T) {
	eachKind(t, func(t *testing.T, r *Runtime, s Spec) {
		c := openFiles(t, r, s)
		must(t, c.Mkdir("srv")) // a relative path begins at the root
		f, err := c.Create("/srv/file")
		must(t, err)
		large := strings.Repeat("0123456789abcdef", 64<<10)
		_, err = io.WriteString(f, large)
		must(t, err)
		must(t, f.Close())
		must(t, c.Chown("/srv/file", 1000, 7))
		must(t, c.Chmod("/srv/file", 0o640))
		must(t, c.Symlink("/srv/file", "/srv/link"))
		if got, err := read(c, "/srv/link"); got != large || err != nil {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
		if v, err := c.StatVFS("/"); err != nil || v.Bsize == 0 {
			t.Errorf("the file system is %v, %v", v, err)
		}
		info, err := c.Stat("/srv/file")
		must(t, err)
		if a := info.Sys().(*sftp.FileStat); a.UID != 1000 || a.GID != 7 || info.Mode() != 0o640 {
			t.Errorf("for the client it has owner %d, group %d, mode %v", a.UID, a.GID, info.Mode())
		}
		for name, want := range map[string][2]uint32{"srv": {0, 0}, "srv/file": {1000, 7}} {
			info, err := os.Stat(filepath.Join(s.Root, name))
			must(t, err)
			if a := info.Sys().(*syscall.Stat_t); a.Uid != want[0] || a.Gid != want[1] {
				t.Errorf("on the volume, %s has owner %d and group %d", name, a.Uid, a.Gid)
			}
		}
	})
}

func TestNoPathOrLinkLeadsOutOfAContainer(t *testing.T) {
	eachKind(t, func(t *testing.T, r *Runtime, s Spec) {
		outside := t.TempDir()
		must(t, os.Chmod(outside, 0o777))
		secret := filepath.Join(outside, "secret")
		must(t, os.WriteFile(secret, []byte("of the machine"), 0o666))
		up, err := filepath.Rel(s.Root, secret)
		must(t, err)
		must(t, os.Symlink(secret, filepath.Join(s.Root, "absolute")))
		must(t, os.Symlink(up, filepath.Join(s.Root, "relative")))
		must(t, os.Symlink(outside, filepath.Join(s.Root, "folder")))
		c := openFiles(t, r, s)
		for _, path := range []string{
			"/absolute", "/relative", "/folder/secret", secret, up, "/" + up, strings.Repeat("../", 30) + secret, "/proc/1/root" + secret,
			"/proc/self/root" + secret, "/proc/self/cwd/" + up, "/proc/self/fd/3/" + up,
		} {
			if text, err := read(c, path); err == nil {
				t.Errorf("%s can be read: %q", path, text)
			}
			if f, err := c.OpenFile(path, os.O_WRONLY); err == nil {
				t.Errorf("%s can be written", path)
				f.Close()
			}
		}
		if err := c.Remove("/folder/secret"); err == nil {
			t.Error("the file can be removed")
		}
		// What the server itself has open is no file of the host either.
		open, err := c.ReadDir("/proc/self/fd")
		if err != nil && !os.IsNotExist(err) {
			t.Error(err)
		}
		for _, fd := range append(open, nil) {
			path := "/proc/self/exe"
			if fd != nil {
				path = "/proc/self/fd/" + fd.Name()
			}
			target, err := c.ReadLink(path)
			if strings.HasPrefix(target, "/sys/fs/cgroup/") && strings.HasPrefix(filepath.Base(target), "cpu.") {
				continue // the Go runtime watches the container's own CPU limit
			}
			if err == nil && strings.HasPrefix(target, "/") && !strings.HasPrefix(target, "/memfd:") && !strings.HasPrefix(target, "/proc/") && target != "/dev/null" {
				t.Errorf("%s is %s", path, target)
			}
		}
		if b, err := os.ReadFile(secret); string(b) != "of the machine" || err != nil {
			t.Errorf("the file outside is %q, %v", b, err)
		}
	})
}

// A directory becomes a link, and a directory again, all the time.
//
//test:norace
func TestNoRaceLeadsOutOfAContainer(t *testing.T) {
	eachKind(t, func(t *testing.T, r *Runtime, s Spec) {
		outside := t.TempDir()
		must(t, os.Chmod(outside, 0o777))
		must(t, os.WriteFile(filepath.Join(outside, "file"), []byte("outside"), 0o666))
		must(t, os.Mkdir(filepath.Join(s.Root, "a"), 0o777))
		must(t, os.WriteFile(filepath.Join(s.Root, "a/file"), []byte("inside"), 0o666))
		must(t, os.Symlink(outside, filepath.Join(s.Root, "b")))
		c := openFiles(t, r, s)
		done, ended := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			for {
				select {
				case <-done:
					return
				default:
					_ = unix.Renameat2(unix.AT_FDCWD, filepath.Join(s.Root, "a"), unix.AT_FDCWD, filepath.Join(s.Root, "b"), unix.RENAME_EXCHANGE)
				}
			}
		}()
		defer func() { close(done); <-ended }()
		found := 0
		for range 2000 {
			text, err := read(c, "/a/file")
			if err == nil && text != "inside" {
				t.Fatalf("read %q", text)
			}
			if err == nil {
				found++
			}
		}
		if found == 0 {
			t.Error("the directory was never there")
		}
	})
}

func TestDevicesInAStoppedContainerAreOnlyNames(t *testing.T) {
	r, s := newContainer(t)
	for _, privileged := range []bool{false, true} {
		s.Privileged = privileged
		null := filepath.Join(s.Root, "null")
		_ = os.Remove(null)
		must(t, unix.Mknod(null, unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
		must(t, os.Chmod(null, 0o666))
		c := openFiles(t, r, s)
		if _, err := read(c, "/null"); err == nil || os.IsNotExist(err) {
			t.Errorf("with privileged %t, a device can be opened: %v", privileged, err)
		}
		if info, err := c.Lstat("/null"); err != nil || info.Mode()&fs.ModeCharDevice == 0 {
			t.Errorf("it is %v, %v", info, err)
		}
	}
}

func TestRootDirectoryThatIsALinkIsRefused(t *testing.T) {
	r, s := newContainer(t)
	link := filepath.Join(t.TempDir(), "rootfs")
	must(t, os.Symlink(t.TempDir(), link))
	s.Root = link
	if served, err := r.Files(soon(t), s); err == nil {
		served.Close()
		t.Error("its files are served")
	}
}

func TestRemoveEndsWhoeverHasTheFilesOpen(t *testing.T) {
	r, s := newContainer(t)
	served, err := r.Files(soon(t), s)
	must(t, err)
	defer served.Close()
	must(t, r.Remove(soon(t), s.Name))
	if n, err := served.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read %d bytes, %v", n, err)
	}
}

func TestClosingEndsAServerThatHangs(t *testing.T) {
	eachKind(t, func(t *testing.T, r *Runtime, s Spec) {
		must(t, unix.Mkfifo(filepath.Join(s.Root, "tmp/pipe"), 0o666))
		served, err := r.Files(soon(t), s)
		must(t, err)
		c, err := sftp.NewClientPipe(served, served)
		must(t, err)
		opened := make(chan error)
		go func() {
			_, err := c.Open("/tmp/pipe")
			opened <- err
		}()
		must(t, served.Close())
		if err := <-opened; err == nil {
			t.Error("the pipe was opened")
		}
	})
}

// Whoever has them open could put a link in the way of what the start mounts, so they are opened anew afterwards.
func TestContainerStartsWhileItsFilesAreOpen(t *testing.T) {
	r, s := newContainer(t)
	former := openFiles(t, r, s)
	start(t, r, s)
	if err := former.Mkdir("/late"); err == nil {
		t.Error("they can be changed as those of a stopped container")
	}
	if _, stderr, code := run(t, r, s, shell("echo text > /root/file")); code != 0 {
		t.Fatal(stderr)
	}
	if text, err := read(openFiles(t, r, s), "/root/file"); text != "text\n" || err != nil {
		t.Errorf("read %q, %v", text, err)
	}
}
