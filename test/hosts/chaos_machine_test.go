package hosts

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
	"incusd/internal/testenv/powerloss"
	"incusd/test/internal/servers"
)

// A machine is a host whose state directory and pools have disks of their own, and that can lose power.
type machine struct {
	*host
	system *powerloss.Disk
	// pools is keyed by name, which is also the driver.
	pools map[string]*poolDisk
	off   atomic.Bool
	// impaired is set while a fault keeps the member from answering promptly.
	impaired bool
	// wentOff is when the machine was last powered off.
	wentOff time.Time
}

// A poolDisk is the disk of a pool. btrfs is in a file on it, and so loses its unsynced data with the disk.
type poolDisk struct {
	*powerloss.Disk
	// btrfsImage is empty for a dir pool.
	btrfsImage string
	mountpoint string
}

func (p *poolDisk) source() string { return filepath.Join(p.mountpoint, "pool") }

func hasBtrfs() bool {
	_, err := exec.LookPath("mkfs.btrfs")
	kinds, _ := os.ReadFile("/proc/filesystems")
	return err == nil && strings.Contains(string(kinds), "btrfs")
}

func newMachine(l *lab, n int, pools []string) *machine {
	state := filepath.Join(l.dir, memberName(n))
	m := &machine{system: powerloss.NewAt(l.t, state, 1<<30), pools: map[string]*poolDisk{}}
	for _, name := range pools {
		p := &poolDisk{Disk: powerloss.NewAt(l.t, state+"-"+name+"-disk", 3<<30)}
		p.mountpoint = p.Dir
		if name == "btrfs" {
			p.btrfsImage, p.mountpoint = filepath.Join(p.Dir, "image"), state+"-btrfs"
			const script = `truncate -s 2G "$0"; mkfs.btrfs -q "$0"; sync -f "$0"; mkdir "$1"; mount -o loop "$0" "$1"`
			servers.Must(l.t, "", nil, "sh", "-ec", script, p.btrfsImage, p.mountpoint)
		} else {
			l.must(os.Mkdir(p.source(), 0o711))
		}
		m.pools[name] = p
	}
	m.host = l.host(memberName(n), fmt.Sprint("192.0.2.", 101+n))
	return m
}

// powerOff ends all processes of the machine, and discards the kernel state of its network. With cut, the disks lose their
// unsynced data.
func (m *machine) powerOff(cut bool) {
	m.t.Helper()
	if m.off.Swap(true) {
		return
	}
	m.unplug()
	m.killAll()
	if cut {
		m.system.Cut()
		for _, p := range m.pools {
			p.Cut()
		}
	}
	m.kill()
	m.eventually("the processes of "+m.name+" have exited", func() error {
		if left := m.killAll(); len(left) > 0 {
			return fmt.Errorf("%v have not", left)
		}
		return nil
	})
	m.wentOff = time.Now()
	m.must(removeCgroups(m.state))
	m.sh(`nft flush ruleset; ip address flush dev eth0
		for link in $(ip -o link | cut -d' ' -f2 | cut -d@ -f1 | tr -d : | grep -vxE 'lo|eth0|eth1|lan'); do
			ip link delete $link || true
		done`, "")
	m.unmountAll()
}

// unplug takes the machine off the members' network.
func (m *machine) unplug() {
	m.t.Helper()
	link, err := m.links.LinkByName("eth0")
	m.must(err)
	m.must(m.links.LinkSetDown(link))
}

// killAll sends SIGKILL to the processes in the machine's network namespace and in its containers. It returns only the former,
// because those of a frozen container exit only when removeCgroups thaws them.
func (m *machine) killAll() (killed []int) {
	all, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range all {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		ns, err := netns.GetFromPid(pid)
		if err != nil {
			continue // it has exited
		}
		cgroups, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		onHost := ns.Equal(m.ns) && pid != os.Getpid()
		if onHost || strings.Contains(string(cgroups), "."+cgroupSuffix(m.state)) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
		if onHost {
			killed = append(killed, pid)
		}
		ns.Close()
	}
	return killed
}

// mounts returns the mount points in the machine's state directory and pools, other than those of its disks.
func (m *machine) mounts() (found []string) {
	roots := []string{m.state}
	for _, p := range m.pools {
		roots = append(roots, p.mountpoint)
	}
	table, err := m.hooks.Mounts()
	m.must(err)
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) > 4 && slices.ContainsFunc(roots, func(root string) bool { return strings.HasPrefix(fields[4], root+"/") }) {
			found = append(found, fields[4])
		}
	}
	return found
}

func (m *machine) unmountAll() {
	m.t.Helper()
	m.hooks.PowerOff() // the daemon's mounts disappear with its namespace
	// Saved now, because the guard's log is not synced.
	if log, err := os.ReadFile(filepath.Join(m.state, "failover", "guard.log")); err == nil {
		m.must(os.WriteFile(filepath.Join(m.dir, "logs", m.name+"-guard-"+clock(time.Now())+".log"), log, 0o600))
	}
	for _, p := range m.pools {
		if p.btrfsImage != "" {
			m.eventually("unmount "+p.mountpoint, func() error { return unix.Unmount(p.mountpoint, 0) })
		}
		p.Unmount()
	}
	m.system.Unmount()
}

// powerOn boots the machine. It does not wait for the daemon, which may lack a quorum.
func (m *machine) powerOn() {
	m.t.Helper()
	m.system.Mount()
	for _, p := range m.pools {
		p.Mount()
		if p.btrfsImage != "" {
			servers.Must(m.t, "", nil, "mount", "-o", "loop", p.btrfsImage, p.mountpoint)
		}
	}
	m.sh("ip address add "+m.address+"/24 dev eth0; ip link set eth0 up", "")
	m.must(m.boot())
	m.off.Store(false)
}

// fill allocates all free space of a file system, and returns the function that frees it.
func (m *machine) fill(dir string) (free func()) {
	m.t.Helper()
	f, err := os.Create(filepath.Join(dir, "filler"))
	m.must(err)
	defer f.Close()
	var offset int64
	for size := int64(64 << 20); size >= 4096; {
		if err := unix.Fallocate(int(f.Fd()), 0, offset, size); errors.Is(err, unix.ENOSPC) {
			size /= 4
		} else {
			m.must(err)
			offset += size
		}
	}
	return func() {
		if err := os.Remove(f.Name()); !errors.Is(err, fs.ErrNotExist) { // a power cut may have lost it
			m.must(err)
		}
	}
}

// throttle limits the daemon's writes to the disk of a mount point, and returns the function that lifts the limit.
func (m *machine) throttle(mountpoint string, iops int) (lift func()) {
	m.t.Helper()
	device := servers.Must(m.t, "", nil, "sh", "-c", `cat /sys/block/$(basename $(findmnt -no SOURCE "$0"))/dev`, mountpoint)
	group := filepath.Join("/sys/fs/cgroup/blkio", "chaos."+cgroupSuffix(m.state))
	file, limited, unlimited := "blkio.throttle.write_iops_device", fmt.Sprint(device, " ", iops), device+" 0"
	if _, err := os.Stat(filepath.Dir(group)); err != nil { // cgroup v2
		m.must(os.WriteFile("/sys/fs/cgroup/cgroup.subtree_control", []byte("+io"), 0))
		group = filepath.Join("/sys/fs/cgroup", filepath.Base(group))
		file, limited, unlimited = "io.max", fmt.Sprint(device, " wiops=", iops), device+" wiops=max"
	}
	m.must(os.MkdirAll(group, 0o755))
	m.must(os.WriteFile(filepath.Join(group, file), []byte(limited), 0))
	m.must(os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(m.daemon.PID())), 0))
	return func() { m.must(os.WriteFile(filepath.Join(group, file), []byte(unlimited), 0)) }
}

// freeze blocks all writes to the file system of a mount point, and returns the function that thaws it.
func (m *machine) freeze(mountpoint string) (thaw func()) {
	m.t.Helper()
	servers.Must(m.t, "", nil, "mountpoint", "-q", mountpoint) // fsfreeze also accepts a directory of the host's own file system
	servers.Must(m.t, "", nil, "fsfreeze", "--freeze", mountpoint)
	thaw = sync.OnceFunc(func() { servers.Must(m.t, "", nil, "fsfreeze", "--unfreeze", mountpoint) })
	m.t.Cleanup(thaw) // a process that waits for a frozen file system cannot be killed
	return thaw
}

// cgroupSuffix is how the runtime distinguishes the cgroups of the daemon with a state directory from those of other daemons.
func cgroupSuffix(state string) string {
	hash := fnv.New32a()
	hash.Write([]byte(filepath.Join(state, "containers")))
	return fmt.Sprintf("%08x", hash.Sum32())
}

// cgroupsOf returns the cgroups of a machine whose names have a prefix, in all hierarchies.
func cgroupsOf(state, prefix string) []string {
	name := prefix + "*." + cgroupSuffix(state) + "*"
	unified, _ := filepath.Glob("/sys/fs/cgroup/" + name) // the patterns are valid
	separate, _ := filepath.Glob("/sys/fs/cgroup/*/" + name)
	return append(unified, separate...)
}

// removeCgroups removes the cgroups of a machine whose processes have been killed. On cgroup v1, frozen ones exit only when thawed.
func removeCgroups(state string) error {
	return poll.Until(waitTimeout, func() error {
		groups := cgroupsOf(state, "")
		if len(groups) == 0 {
			return nil
		}
		for _, group := range groups {
			_ = os.WriteFile(filepath.Join(group, "freezer.state"), []byte("THAWED"), 0) // only one hierarchy has the file
			children, _ := filepath.Glob(group + "/*/cgroup.procs")
			for _, child := range children {
				_ = unix.Rmdir(filepath.Dir(child))
			}
			_ = unix.Rmdir(group) // repeated while it is busy
		}
		return fmt.Errorf("these cgroups are still in use: %v", groups)
	})
}
