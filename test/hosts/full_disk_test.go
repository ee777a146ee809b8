package hosts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"incusd/test/internal/servers"
)

// hostOnOwnDisk returns a host whose state directory is on a file system of its own.
func hostOnOwnDisk(t *testing.T, l *lab, kind, name, address string) *host {
	t.Helper()
	state, image := filepath.Join(l.dir, name), filepath.Join(l.dir, name+".img")
	l.must(os.Mkdir(state, 0o711))
	steps := [][]string{{"mount", "-t", "tmpfs", "-o", "size=2g,nr_inodes=8000,mode=711", "tmpfs", state}}
	switch kind {
	case "ext4":
		steps = [][]string{{"mkfs.ext4", "-q", "-b", "4096", "-m", "0", image, "2G"}, {"mount", "-o", "loop", image, state}}
	case "btrfs":
		steps = [][]string{{"truncate", "-s", "2G", image}, {"mkfs.btrfs", "-q", image}, {"mount", "-o", "loop", image, state}}
	}
	for _, args := range steps {
		if said, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Skipf("%s: %v: %s", strings.Join(args, " "), err, said)
		}
	}
	t.Cleanup(func() {
		if said, err := exec.Command("umount", "--recursive", "--lazy", state).CombinedOutput(); err != nil {
			t.Errorf("unmount: %v: %s", err, said)
		}
	})
	return l.host(name, address)
}

// shrinkDisk leaves some 40 MiB free, without writing the rest.
func (h *host) shrinkDisk(kind string) {
	h.t.Helper()
	var s syscall.Statfs_t
	h.must(syscall.Statfs(h.state, &s))
	excess := int64(s.Bavail)*s.Bsize - 40<<20
	if kind == "tmpfs" {
		h.must(syscall.Mount("", h.state, "", syscall.MS_REMOUNT, fmt.Sprint("size=", int64(s.Blocks)*s.Bsize-excess)))
		return
	}
	f, err := os.Create(filepath.Join(h.state, "unused"))
	h.must(err)
	defer f.Close()
	h.must(syscall.Fallocate(int(f.Fd()), 0, 0, excess))
}

// takeSpace takes the free blocks, and optionally the inodes, in a directory of the state directory's file system.
func (h *host) takeSpace(inodes bool) {
	h.t.Helper()
	f, err := os.OpenFile(filepath.Join(h.state, "filler", "blocks"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	h.must(err)
	defer f.Close()
	for _, size := range []int{1 << 20, 4096} {
		for block := make([]byte, size); err == nil; {
			_, err = f.Write(block)
		}
		if errors.Is(err, syscall.ENOSPC) {
			err = nil
		}
	}
	h.must(err)
	for inodes {
		empty, err := os.CreateTemp(filepath.Join(h.state, "filler"), "")
		if err != nil {
			return
		}
		empty.Close()
	}
}

func TestFullDiskLeavesListExecStopAndDeleteWorking(t *testing.T) {
	for _, tool := range []string{"dnsmasq", "lxc-start", "busybox", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	for _, kind := range []string{"tmpfs", "ext4", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			l := newLab(t)
			l.must(os.Chmod(l.dir, 0o711))
			h := hostOnOwnDisk(t, l, kind, "server1", "192.0.2.101")
			h.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
			h.incus("storage", "create", "local", "dir")
			h.incus("storage", "volume", "create", "local", "v")
			h.incus("profile", "device", "add", "default", "root", "disk", "path=/", "pool=local")
			h.incus("network", "create", "br0", "ipv4.address=10.9.0.1/24", "ipv6.address=none")
			t.Cleanup(func() {
				if t.Failed() {
					_ = os.RemoveAll(filepath.Join(h.state, "filler"))
					if h.daemon == nil {
						h.start()
					}
					_, _, _ = h.exec("", "incus", "delete", "--force", "a", "b")
				}
			})
			h.incus("launch", "tiny", "a", "-n", "br0")
			h.incus("launch", "tiny", "b", "-n", "br0")
			h.shrinkDisk(kind) // only now: importing and unpacking an image leave a margin free
			l.must(os.Mkdir(filepath.Join(h.state, "filler"), 0o700))
			l.must(os.WriteFile(filepath.Join(h.state, "filler", "blocks"), nil, 0o600))

			if said := h.refused("", "exec", "a", "--", "dd", "if=/dev/zero", "of=/fill", "bs=1M"); !strings.Contains(said, "No space left") {
				t.Fatalf("dd: %s", said)
			}
			full := func(args ...string) string {
				t.Helper()
				h.takeSpace(kind == "tmpfs")
				return h.incus(args...)
			}
			acknowledged := ""
			for i := 0; ; i++ {
				h.takeSpace(kind == "tmpfs")
				value := fmt.Sprint(i, strings.Repeat("x", 60000))
				if _, said, err := h.exec("", "incus", "profile", "set", "default", "user.x="+value); err != nil {
					if !strings.Contains(said, "No space left on the disk that holds "+h.state) || !strings.Contains(said, "free space") {
						t.Fatalf("refusal: %s", said)
					}
					break
				}
				if acknowledged = value; i > 200 {
					t.Fatal("no change is refused")
				}
			}

			h.stop()
			h.takeSpace(kind == "tmpfs")
			h.start()
			if got := strings.TrimSpace(full("profile", "get", "default", "user.x")); got != acknowledged {
				t.Errorf("the value is %.10q, want %.10q", got, acknowledged)
			}
			if got := full("list", "-f", "csv", "-c", "ns"); got != "a,RUNNING\nb,RUNNING\n" {
				t.Errorf("list: %q", got)
			}
			h.eventually("the DNS server answers", func() error {
				if !strings.Contains(h.resolve("_gateway.incus"), "10.9.0.1") {
					return errors.New(h.incus("warning", "list", "-f", "csv"))
				}
				return nil
			})
			if report, _, _ := h.exec("", "incus", "cluster", "doctor"); !strings.Contains(report, "The disk of") {
				t.Errorf("doctor: %s", report)
			}
			full("exec", "a", "--", "true")
			full("stop", "b")
			h.takeSpace(kind == "tmpfs")
			if _, said, err := h.exec("", "incus", "start", "b"); err != nil && !strings.Contains(said, "Hint: free ") {
				t.Errorf("a failed start does not name the remedy: %s", said)
			}
			full("stop", "--force", "a")
			full("storage", "volume", "delete", "local", "v")
			full("image", "delete", "tiny")
			h.eventually("the image's files are deleted", func() error {
				if left, _ := filepath.Glob(filepath.Join(h.state, "images", strings.Repeat("?", 64)+"*")); len(left) > 0 {
					return fmt.Errorf("%v", left)
				}
				return nil
			})
			full("delete", "--force", "b")
			full("delete", "--force", "a")
			h.eventually("changes are accepted", func() error {
				_, _, err := h.exec("", "incus", "profile", "set", "default", "user.x=1")
				return err
			})
		})
	}
}
