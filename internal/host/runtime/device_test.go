package runtime

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// eachMode runs a test with an unprivileged and with a privileged container.
func eachMode(t *testing.T, test func(t *testing.T, r *Runtime, s Spec)) {
	for _, privileged := range []bool{false, true} {
		t.Run(fmt.Sprint("privileged=", privileged), func(t *testing.T) {
			r, s := newContainer(t)
			s.Privileged = privileged
			test(t, r, s)
		})
	}
}

func TestParentsAreMountedFirstWhateverTheirKind(t *testing.T) {
	eachMode(t, func(t *testing.T, r *Runtime, s Spec) {
		volume, inner, outside := files(t, map[string]string{"real/.keep": ""}), files(t, map[string]string{"f": "inner\n"}), t.TempDir()
		must(t, errors.Join(os.Chmod(inner, 0o755), os.Chmod(inner+"/f", 0o644)))
		must(t, errors.Join(os.Symlink("/v/real", volume+"/link"), os.Symlink(outside, volume+"/out"), os.Symlink("/v/link", s.Root+"/app")))
		parent := Mount{Device: "v", Source: volume, Target: "/v", Mapped: true}
		s.Mounts = []Mount{
			{Device: "a", Source: inner, Target: "/v/sub"}, {Device: "b", Memory: &MemoryDisk{Mode: 0o755}, Target: "/v/tmp"},
			{Device: "c", Source: inner, Target: "/v/tmp/deep", Mapped: true}, {Device: "d", Source: inner, Target: "/app/d"}, parent,
		}
		start(t, r, s)
		expect(t, r, s, map[string]string{"echo > /v/tmp/new; cat /v/sub/f /v/tmp/deep/f /v/real/d/f": "inner\ninner\ninner\n"})
		s.Mounts = []Mount{parent}
		must(t, r.Change(soon(t), s, all, nil, nil))
		expect(t, r, s, map[string]string{"grep ' /v/' /proc/mounts": "", "ls /v/tmp/new": ""})

		must(t, r.Kill(soon(t), s.Name))
		s.Mounts = []Mount{parent, {Device: "a", Source: inner, Target: "/v/out/x"}}
		if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "dangling symbolic link") {
			t.Errorf("a link in the volume to a directory of the host: %v", err)
		}
		if found, _ := os.ReadDir(outside); len(found) > 0 {
			t.Errorf("created on the host: %v", found)
		}
	})
}

func TestDeviceFilesAreAttachedAndDetached(t *testing.T) {
	eachMode(t, func(t *testing.T, r *Runtime, s Spec) {
		disk, err := StatNode(newDisk(t, "text"))
		must(t, err)
		disk.UID, disk.GID, disk.Mode = 7, 8, 0o640
		a, b := Mount{Device: "a", Target: "/dev/a", Node: &disk}, Mount{Device: "b", Target: "/mnt/x/b", Node: &disk}
		change := func(answers map[string]string, mounts ...Mount) {
			t.Helper()
			s.Mounts = mounts
			must(t, r.Change(soon(t), s, all, nil, nil))
			expect(t, r, s, answers)
		}
		s.Mounts = []Mount{a}
		start(t, r, s)
		change(map[string]string{"head -c4 /dev/a": "text", "busybox stat -c '%F %u:%g %a' /mnt/x/b": "block special file 7:8 640\n"}, a, b)
		change(map[string]string{"ls /dev/a": "", "head -c4 /mnt/x/b": "text"}, b)
		change(map[string]string{"ls /mnt/x/b": "", fmt.Sprintf("mknod /dev/own b %d %d && head -c4 /dev/own", disk.Major, disk.Minor): ""})
		change(map[string]string{"head -c4 /dev/a": "text"}, a)
	})
}

func TestContainersHaveFUSEAndTUNAndTheirCgroups(t *testing.T) {
	eachMode(t, func(t *testing.T, r *Runtime, s Spec) {
		tun, err := StatNode("/dev/net/tun")
		if _, errFUSE := StatNode("/dev/fuse"); err != nil || errFUSE != nil {
			t.Skip("the host lacks /dev/net/tun or /dev/fuse")
		}
		usable := map[string]string{"true <>/dev/net/tun <>/dev/fuse && ls /sys/fs/cgroup | grep -q cpu && echo ok": "ok\n"}
		start(t, r, s)
		expect(t, r, s, usable)
		for _, s.Mounts = range [][]Mount{{{Device: "tun", Target: "/dev/net/tun", Node: &tun}}, nil} {
			must(t, r.Change(soon(t), s, all, nil, nil))
			expect(t, r, s, usable)
		}
	})
}

func TestFileSystemOfABlockDeviceIsMounted(t *testing.T) {
	r, s := newContainer(t)
	disk := newDisk(t, "")
	start(t, r, s)
	refused := func(want string, m Mount) {
		t.Helper()
		s.Mounts = []Mount{m}
		if err := r.Change(soon(t), s, all, nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", m, err, want)
		}
	}
	refused("has no file system", Mount{Device: "d", Source: disk, Target: "/mnt"})
	must(t, exec.Command("mkfs.ext4", "-q", "-d", files(t, map[string]string{"f": "text\n"}), disk).Run())
	node, err := StatNode(disk)
	must(t, err)
	volume := t.TempDir()
	must(t, unix.Mknod(filepath.Join(volume, "disk"), unix.S_IFBLK|0o600, int(unix.Mkdev(node.Major, node.Minor))))
	refused("outside /dev", Mount{Device: "d", Source: filepath.Join(volume, "disk"), Within: volume, Target: "/mnt"})

	s.Mounts = []Mount{{Device: "d", Source: disk, Target: "/mnt", Mapped: true}, {Device: "ro", Source: disk, Target: "/ro", Mapped: true, ReadOnly: true}}
	must(t, r.Change(soon(t), s, all, nil, nil))
	expect(t, r, s, map[string]string{"cat /mnt/f > /mnt/g; cat /ro/g": "text\n", "echo > /ro/h": ""})
	must(t, r.Kill(soon(t), s.Name))
	start(t, r, s)
	expect(t, r, s, map[string]string{"cat /mnt/g": "text\n", "mount -o remount,bind,rw /ro; echo > /ro/h": ""})
}

func TestTmpfsKeepsItsOwnerWhenShifted(t *testing.T) {
	r, s := newContainer(t)
	s.Mounts = []Mount{{Device: "a", Target: "/a", Memory: &MemoryDisk{Mode: 0o755, UID: 5}, Mapped: true}}
	start(t, r, s)
	s.Mounts = append(s.Mounts, Mount{Device: "b", Target: "/b", Memory: &MemoryDisk{Mode: 0o755}, Mapped: true})
	must(t, r.Change(soon(t), s, all, nil, nil))
	expect(t, r, s, map[string]string{"busybox stat -c %u:%g /a /b": "5:0\n0:0\n"})
}

func TestMountThatNeverCameLeavesOthersAtItsPlace(t *testing.T) {
	r, s := newContainer(t)
	missing := Mount{Device: "d", Source: filepath.Join(t.TempDir(), "missing"), Target: "/mnt", Optional: true}
	s.Mounts = []Mount{missing}
	start(t, r, s)
	expect(t, r, s, map[string]string{"mount -t tmpfs own /mnt && echo kept >/mnt/f; cat /mnt/f": "kept\n"})
	intact := map[string]string{"cat /mnt/f": "kept\n", "busybox stat -c %t:%T /dev/null": "1:3\n"}
	for _, s.Mounts = range [][]Mount{nil, {missing}, nil} {
		must(t, r.Change(soon(t), s, all, nil, nil))
		expect(t, r, s, intact)
	}
	for _, target := range []string{"/mnt", "/dev/null"} {
		s.Mounts = []Mount{{Device: "d", Target: target, Node: &Node{Major: 1, Minor: 5, UID: 70_000}}}
		if err := r.Change(soon(t), s, all, nil, nil); err == nil || !strings.Contains(err.Error(), "outside the container's ID map") {
			t.Errorf("at %s: %v", target, err)
		}
		expect(t, r, s, intact)
	}
}

func TestStandardDeviceReturnsWhenItsReplacementIsDetached(t *testing.T) {
	eachMode(t, func(t *testing.T, r *Runtime, s Spec) {
		replacement := Mount{Device: "r", Target: "/dev/random", Node: &Node{Major: 1, Minor: 9, Mode: 0o644}}
		s.Mounts = []Mount{replacement}
		start(t, r, s)
		for _, s.Mounts = range [][]Mount{{replacement}, nil, {replacement}, nil} {
			want := "1:8 666\n"
			if s.Mounts != nil {
				want = "1:9 644\n"
			}
			must(t, r.Change(soon(t), s, all, nil, nil))
			expect(t, r, s, map[string]string{"head -c1 /dev/random >/dev/null && busybox stat -c '%t:%T %a' /dev/random": want})
		}
	})
}
