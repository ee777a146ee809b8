package runtime

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// expect runs commands in a container and compares what they say. An empty answer means that the command fails.
func expect(t *testing.T, r *Runtime, s Spec, answers map[string]string) {
	t.Helper()
	for command, want := range answers {
		if stdout, stderr, code := run(t, r, s, shell(command)); stdout != want || (code != 0) != (want == "") {
			t.Errorf("%s: %d %q %q", command, code, stdout, stderr)
		}
	}
}

// all says that a container must have every device.
func all(string) bool { return true }

func TestMountsComeAndGoWhileTheContainerRuns(t *testing.T) {
	for _, privileged := range []bool{false, true} {
		t.Run(map[bool]string{false: "unprivileged", true: "privileged"}[privileged], func(t *testing.T) {
			r, s := newContainer(t)
			s.Privileged = privileged
			given := filepath.Join(t.TempDir(), "a folder")
			must(t, os.Mkdir(given, 0o755))
			file := filepath.Join(given, "file")
			must(t, os.WriteFile(file, []byte("text\n"), 0o644))
			below := filepath.Join(given, "below")
			must(t, os.Mkdir(below, 0o755))
			must(t, unix.Mount("tmpfs", below, "tmpfs", 0, ""))
			defer unix.Unmount(below, 0)
			must(t, os.WriteFile(filepath.Join(below, "deep"), nil, 0o644))
			s.Mounts = []Mount{{Device: "first", Source: given, Target: "/mnt/first"}}
			start(t, r, s)
			first := s
			s.Mounts = []Mount{
				{Device: "read only", Source: given, Target: "/home/user/read only", ReadOnly: true, Mapped: true},
				{Device: "mapped", Source: given, Target: "/mnt/mapped", Mapped: true},
				{Device: "all", Source: given, Target: "/mnt/all", Recursive: true, ReadOnly: true},
				{Device: "file", Source: file, Target: "/etc/new/file"},
			}
			must(t, r.Change(soon(t), s, all, nil, nil))
			expect(t, r, s, map[string]string{
				"cat '/home/user/read only/file' /etc/new/file":                "text\ntext\n",
				"echo new > /mnt/mapped/new && cat '/home/user/read only/new'": "new\n",
				"echo > '/home/user/read only/x'":                              "",
				"ls /mnt/all/below":                                            "deep\n",
				"echo > /mnt/all/below/x":                                      "",
				"ls /mnt/first | grep .":                                       "",
				"ls -ldn /home/user | grep -c ' 0 *0 '":                        "1\n",
			})
			if !privileged {
				expect(t, r, s, map[string]string{
					"mount -o remount,bind,rw '/home/user/read only'; echo > '/home/user/read only/x'": "",
					"mount -o remount,bind,rw /mnt/all/below; echo > /mnt/all/below/x":                 "",
				})
			}
			must(t, r.Change(soon(t), first, all, nil, nil))
			expect(t, r, s, map[string]string{
				"cat /mnt/first/file": "text\n", "grep -c ' /mnt/' /proc/mounts": "1\n", "ls /mnt/mapped /etc/new/file '/home/user/read only'": "/etc/new/file\n\n/home/user/read only:\n\n/mnt/mapped:\n",
			})
			if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), r.dir) {
				t.Errorf("a mount is left on this host, or: %v", err)
			}
		})
	}
}

// pairs makes pairs of interfaces for containers. The end that stays on the host is called "veth-" and the device.
type pairs struct{ refused string }

func (p pairs) Plug(_ context.Context, made string) (string, error) {
	if made == p.refused {
		return "", errors.New("no such network")
	}
	outer := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "veth-" + made}, PeerName: "p-" + made}
	return "p-" + made, errors.Join(netlink.LinkAdd(outer), netlink.LinkSetUp(outer))
}

func (p pairs) Unplug(_ context.Context, made string) error {
	made, _, _ = strings.Cut(made, "+")
	if link, err := netlink.LinkByName("p-" + made); err == nil {
		return netlink.LinkDel(link)
	}
	if _, err := netlink.LinkByName("veth-" + made); err == nil {
		return errors.New("the container still has it")
	}
	return nil
}

// Keeps lets an interface become one whose text begins with its own.
func (p pairs) Keeps(from, to string) bool { return strings.HasPrefix(to, from+"+") }

func (p pairs) Adjust(_ context.Context, to string) error {
	if strings.HasSuffix(to, "+no") {
		return errors.New("no such address")
	}
	return nil
}

func TestNetworkInterfacesComeAndGoWhileTheContainerRuns(t *testing.T) {
	r, s := newContainer(t)
	plugs := pairs{refused: "c"}
	_, err := plugs.Plug(t.Context(), "a")
	must(t, err)
	s.NICs = []NIC{{Device: "a", Name: "eth0", Link: "p-a", Description: "a"}}
	start(t, r, s)
	change := func(want string, nics ...NIC) error {
		t.Helper()
		s.NICs = nics
		err := r.Change(soon(t), s, all, nil, plugs)
		u, usageErr := r.Usage(s.Name)
		must(t, usageErr)
		var got []string
		for _, name := range []string{"eth0", "eth1", "eth2"} {
			if link, ok := u.Network[name]; ok {
				got = append(got, name+"="+link.HostName+" "+link.State)
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("the container has %q, expected %q", got, want)
		}
		return err
	}
	a, b := NIC{Device: "a", Name: "eth0", Description: "a"}, NIC{Device: "b", Name: "eth1", Description: "b"}
	must(t, change("eth0=veth-a up, eth1=veth-b up", a, b))
	if err := change("eth0=veth-a up, eth1=veth-b up", NIC{Device: "a", Name: "eth0", Description: "c"}); err == nil || !strings.Contains(err.Error(), "no such network") {
		t.Errorf("an interface that cannot be made: %v", err)
	}
	if err := change("eth0=veth-a up, eth1=veth-b up", a, b, NIC{Device: "d", Name: "lo", Description: "d"}); err == nil || !strings.Contains(err.Error(), "already") {
		t.Errorf("a name that is taken: %v", err)
	}
	// What only the host does for an interface changes while the container keeps it.
	run(t, r, s, shell("ip address add 10.1.2.3/24 dev eth1"))
	must(t, change("eth0=veth-a up, eth1=veth-b up", a, NIC{Device: "b", Name: "eth1", Description: "b+more"}))
	if err := change("eth0=veth-a up, eth1=veth-b up", a, NIC{Device: "b", Name: "eth1", Description: "b+more+no"}); err == nil || !strings.Contains(err.Error(), "no such address") {
		t.Errorf("an address that cannot be had: %v", err)
	}
	expect(t, r, s, map[string]string{"ip address show dev eth1 | grep -c 10.1.2.3": "1\n"})
	b.Description = "b+more"
	run(t, r, s, shell("ip link set eth0 down && ip link set eth0 name other")) // it is taken away all the same
	must(t, change("eth1=veth-b up", b))
	must(t, change(""))
	if links, err := netlink.LinkList(); err != nil || len(links) != 1 {
		t.Errorf("these are left on the host: %v, %v", links, err)
	}
}

func TestContainerGetsNoMoreThanTheDirectoryThatItWasGiven(t *testing.T) {
	var disk unix.Stat_t
	must(t, unix.Stat(newDisk(t, "text"), &disk))
	for _, running := range []bool{false, true} {
		t.Run(map[bool]string{false: "at its start", true: "while it runs"}[running], func(t *testing.T) {
			r, s := newContainer(t)
			volume := filepath.Join(t.TempDir(), "volume")
			must(t, os.MkdirAll(filepath.Join(volume, "a/b"), 0o755))
			must(t, os.WriteFile(filepath.Join(volume, "a/b/file"), []byte("text\n"), 0o644))
			must(t, unix.Mknod(filepath.Join(volume, "a/b/disk"), unix.S_IFBLK|0o600, int(disk.Rdev)))
			must(t, os.Symlink("/etc", filepath.Join(volume, "out")))
			must(t, os.Symlink("a/b", filepath.Join(volume, "in")))
			must(t, os.Symlink("../../..", filepath.Join(volume, "a/b/up")))
			give := func(mounts ...Mount) error {
				if running {
					next := s
					next.Mounts = mounts
					return r.Change(soon(t), next, all, nil, nil)
				}
				must(t, r.Kill(soon(t), s.Name))
				s.Mounts = mounts
				return r.Start(soon(t), s)
			}
			if running {
				start(t, r, s)
			}
			for _, dir := range []string{"out", "a/b/up"} {
				if err := give(Mount{Device: "d", Source: filepath.Join(volume, dir), Within: volume, Target: "/mnt/d"}); err == nil || !strings.Contains(err.Error(), "points outside") {
					t.Errorf("%s: %v", dir, err)
				}
			}
			must(t, give(
				Mount{Device: "d", Source: filepath.Join(volume, "in"), Within: volume, Target: "/mnt/d", Mapped: true, Flags: unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOATIME},
				Mount{Device: "m", Target: "/mnt/memory", Memory: &MemoryDisk{Size: 1 << 20, UID: 1000, Mode: 0o750}},
				Mount{Device: "f", Source: volume, Target: "/mnt/follow", Recursive: true, Follow: true},
			))
			expect(t, r, s, map[string]string{
				"cat /mnt/d/file":       "text\n",
				"head -c 4 /mnt/d/disk": "",
				"ls -ldn /mnt/memory | grep -c 'drwxr-x---.* 1000 *0 '": "1\n",
				"dd if=/dev/zero of=/mnt/memory/x bs=1M count=2":        "",
				"grep -c '/mnt/d .*nodev.*noatime' /proc/mounts":        "1\n",
			})
		})
	}
}

func TestRatesOfDisksComeAndGoWithoutTheOtherParts(t *testing.T) {
	r, s := newContainer(t)
	disk, err := DiskOf(s.Root)
	if err != nil {
		t.Skip(err)
	}
	given := t.TempDir()
	s.Mounts = []Mount{{Source: given, Target: "/dev/given"}} // one that no device is for
	start(t, r, s)
	for _, rates := range []Rates{{ReadBytes: 10 << 20, WriteOps: 50}, {ReadBytes: 5 << 20}, {}} {
		s.Limits.Disks = ""
		if rates != (Rates{}) {
			s.Limits.Disks = Throttles(map[string]Rates{disk: rates})
		}
		must(t, r.Change(soon(t), s, all, nil, nil))
		g, err := r.cgroups(s.Name)
		must(t, err)
		var has []string
		for _, l := range g.unthrottled() {
			b, err := os.ReadFile(g.path(l))
			must(t, err)
			has = append(has, string(b))
		}
		want := map[Rates]string{{ReadBytes: 10 << 20, WriteOps: 50}: "10485760 50", {ReadBytes: 5 << 20}: "5242880"}[rates]
		for number := range strings.FieldsSeq(want) {
			if !strings.Contains(strings.Join(has, ""), number) {
				t.Errorf("with %+v, the rates of %s are %q", rates, disk, has)
			}
		}
		if want == "" && len(has) > 0 {
			t.Errorf("these rates are left: %q", has)
		}
	}
	expect(t, r, s, map[string]string{"grep -c ' /dev/given ' /proc/mounts": "1\n"})
}

func TestMountsFollowLinksInsideTheContainerOnly(t *testing.T) {
	r, s := newContainer(t)
	given := t.TempDir()
	must(t, os.WriteFile(filepath.Join(given, "file"), []byte("text\n"), 0o644))
	must(t, os.Symlink("/usr/lib", filepath.Join(s.Root, "lib")))
	must(t, os.MkdirAll(filepath.Join(s.Root, "usr/lib"), 0o755))
	outside := t.TempDir()
	must(t, os.Symlink(outside, filepath.Join(s.Root, "out")))
	wanted := []Mount{{Device: "a", Source: given, Target: "/lib/modules"}, {Device: "b", Source: given, Target: "/usr/lib/other"}}
	start(t, r, s)
	s.Mounts = wanted
	must(t, r.Change(soon(t), s, all, nil, nil))
	expect(t, r, s, map[string]string{"cat /usr/lib/modules/file /usr/lib/other/file": "text\ntext\n"})
	must(t, r.Kill(soon(t), s.Name))
	start(t, r, s) // it has them then, too
	expect(t, r, s, map[string]string{"cat /usr/lib/modules/file /usr/lib/other/file": "text\ntext\n"})
	s.Mounts = nil
	must(t, r.Change(soon(t), s, all, nil, nil))
	expect(t, r, s, map[string]string{"grep /usr/lib /proc/mounts": ""})

	// A link to nowhere in the container is not made to lead anywhere.
	s.Mounts = []Mount{{Device: "a", Source: given, Target: "/out/x"}}
	if err := r.Change(soon(t), s, all, nil, nil); err == nil {
		t.Error("something was mounted behind a link that leads out")
	}
	must(t, r.Kill(soon(t), s.Name))
	if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "dangling symbolic link") {
		t.Errorf("a start with something behind such a link: %v", err)
	}
	if found, err := os.ReadDir(outside); err != nil || len(found) > 0 {
		t.Errorf("outside of the container are %v, %v", found, err)
	}
}
