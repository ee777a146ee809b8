package runtime

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
)

func TestWaitSaysHowAContainerEnded(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*testing.T, *Runtime, Spec)
		want End
	}{
		"halted": {func(t *testing.T, r *Runtime, s Spec) { must(t, stop(soon(t), r, s.Name)) }, End{}},
		"halted while frozen": {func(t *testing.T, r *Runtime, s Spec) {
			must(t, r.Freeze(soon(t), s.Name))
			must(t, stop(soon(t), r, s.Name))
		}, End{}},
		"rebooted": {func(t *testing.T, r *Runtime, s Spec) {
			p, err := r.Exec(soon(t), s.Name, Command{Args: []string{"reboot"}})
			must(t, err)
			p.Wait()
			p.close()
		}, End{Reboot: true}},
		"killed while frozen": {func(t *testing.T, r *Runtime, s Spec) {
			must(t, r.Freeze(soon(t), s.Name))
			must(t, r.Kill(soon(t), s.Name))
		}, End{Killed: true, Cause: "its init was killed by signal 9 (Killed)"}},
		"its monitor was killed": {func(t *testing.T, r *Runtime, s Spec) {
			m, err := r.monitor(s.Name)
			must(t, err)
			defer m.Close()
			must(t, m.Signal(unix.SIGKILL))
		}, End{Killed: true, Cause: "its monitor was killed"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, s := newContainer(t)
			start(t, r, s)
			c.end(t, r, s)
			end, err := r.Wait(soon(t), s.Name)
			must(t, err)
			if end != c.want {
				t.Errorf("the end is %+v, expected %+v", end, c.want)
			}
			status(t, r, s, api.Stopped)
			start(t, r, s) // whatever was left is not in the way
			status(t, r, s, api.Running)
		})
	}
}

func TestStopGivesUpWithItsContext(t *testing.T) {
	r, s := newContainer(t)
	must(t, os.WriteFile(filepath.Join(s.Root, "sbin/deaf"), []byte("#!/bin/sh\ntrap '' PWR\nwhile true; do sleep 1; done\n"), 0o755))
	s.Raw = "lxc.init.cmd = /sbin/deaf"
	start(t, r, s)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := stop(ctx, r, s.Name); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Stop says %v", err)
	}
	status(t, r, s, api.Running)
}

func TestStopWaitsUntilLXCHasCleanedUp(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	m, err := r.monitor(s.Name)
	must(t, err)
	defer m.Close()
	init, err := m.init()
	must(t, err)
	defer init.Close()
	must(t, m.Signal(unix.SIGSTOP)) // so that it takes long
	must(t, init.Signal(unix.SIGKILL))
	must(t, init.Wait(soon(t)))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := stop(ctx, r, s.Name); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Stop says %v", err)
	}
	must(t, m.Signal(unix.SIGCONT))
	must(t, stop(soon(t), r, s.Name))
	status(t, r, s, api.Stopped)
}

func TestStartThatIsCutOffLeavesNothing(t *testing.T) {
	r, s := newContainer(t)
	for after := time.Duration(0); ; after += 4 * time.Millisecond {
		ctx, cancel := context.WithTimeout(t.Context(), after)
		err := r.Start(ctx, s)
		cancel()
		if err == nil {
			break // the start was faster
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("after %s: %v", after, err)
		}
		status(t, r, s, api.Stopped)
		if groups, _ := filepath.Glob("/sys/fs/cgroup/*/lxc.payload." + r.lxcName(s.Name)); len(groups) > 0 {
			t.Fatalf("after %s, these control groups are left: %q", after, groups)
		}
	}
	status(t, r, s, api.Running)
}

func TestStartThatHangsIsEndedWithItsContext(t *testing.T) {
	r, s := newContainer(t)
	r.lxcTimeout = 100 * time.Millisecond
	must(t, os.WriteFile(filepath.Join(s.Root, "bin/hang"), []byte("#!/bin/sh\nsleep 1000\n"), 0o755))
	s.Raw = "lxc.hook.start = /bin/hang"
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := r.Start(ctx, s); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Start says %v", err)
	}
	status(t, r, s, api.Stopped)
	s.Raw = ""
	start(t, r, s)
}

func TestFrozenContainerStandsStillAndTakesNoCommands(t *testing.T) {
	r, s := newContainer(t)
	if err := r.Freeze(soon(t), s.Name); err == nil {
		t.Error("a container that does not run could be frozen")
	}
	start(t, r, s)
	must(t, r.Freeze(soon(t), s.Name))
	status(t, r, s, api.Frozen)
	if _, err := r.Exec(soon(t), s.Name, shell("true")); err == nil || !strings.Contains(err.Error(), "frozen") {
		t.Errorf("a command in a frozen container: %v", err)
	}
	must(t, r.Unfreeze(soon(t), s.Name))
	status(t, r, s, api.Running)
	if _, _, code := run(t, r, s, shell("exit 3")); code != 3 {
		t.Errorf("a command afterwards ended with %d", code)
	}
}

func TestTerminalHasANameASizeAndAnEnd(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	p, err := r.Exec(soon(t), s.Name, Command{
		Args: []string{"sh", "-c", "tty >/dev/tty; stty size; read x; stty size; echo got $x"}, User: 1000, Terminal: true, Width: 100, Height: 30,
	})
	must(t, err)
	defer p.close()
	if p.Stderr != nil {
		t.Error("a terminal has a stream for errors")
	}
	var said bytes.Buffer
	for b := make([]byte, 100); !strings.Contains(said.String(), "30 100"); {
		n, err := p.Stdout.Read(b)
		must(t, err)
		said.Write(b[:n])
	}
	must(t, p.Resize(120, 40))
	_, err = io.WriteString(p.Stdin, "it\n")
	must(t, err)
	_, err = io.Copy(&said, p.Stdout)
	must(t, err)
	code, err := p.Wait()
	must(t, err)
	if diff := cmp.Diff("/dev/pts/1\r\n30 100\r\nit\r\n40 120\r\ngot it\r\n", said.String()); diff != "" || code != 0 {
		t.Errorf("it ended with %d and said %s", code, diff)
	}
}

func TestProgramsOnATerminalEndWhenItIsClosed(t *testing.T) {
	signal.Ignore(unix.SIGHUP) // as under nohup
	r, s := newContainer(t)
	start(t, r, s)
	p, err := r.Exec(soon(t), s.Name, Command{Args: []string{"sleep", "1000"}, Terminal: true})
	must(t, err)
	must(t, p.Stdin.Close())
	defer time.AfterFunc(20*time.Second, p.Kill).Stop()
	if code, err := p.Wait(); code != 128+int(syscall.SIGHUP) || err != nil {
		t.Errorf("it ended with %d, %v", code, err)
	}
}

func TestMountsAreGivenAndReadOnlyOnesStaySo(t *testing.T) {
	r, s := newContainer(t)
	given := filepath.Join(t.TempDir(), "a folder")
	must(t, os.Mkdir(given, 0o755))
	file := filepath.Join(given, "file")
	must(t, os.WriteFile(file, []byte("text"), 0o644))
	below := filepath.Join(given, "below")
	must(t, os.Mkdir(below, 0o755))
	must(t, unix.Mount("tmpfs", below, "tmpfs", 0, ""))
	defer unix.Unmount(below, 0)
	must(t, os.WriteFile(filepath.Join(below, "deep"), nil, 0o644))
	s.Mounts = []Mount{
		{Source: given, Target: "/mnt/all", ReadOnly: true, Recursive: true},
		{Source: given, Target: "/mnt/read only", ReadOnly: true, Mapped: true},
		{Source: given, Target: "/mnt/mapped", Mapped: true},
		{Source: given, Target: "/mnt/foreign"},
		{Source: file, Target: "/etc/file", ReadOnly: true},
		{Source: "/nowhere", Target: "/mnt/none", Optional: true},
	}
	start(t, r, s)
	for _, c := range []struct {
		command, want string
		fails         bool
	}{
		{"cat '/mnt/read only/file' /mnt/mapped/file /mnt/foreign/file /etc/file", "texttexttexttext", false},
		{"echo > '/mnt/read only/new'", "", true},
		{"mount -o remount,rw '/mnt/read only'; mount -o remount,bind,rw '/mnt/read only'; echo > '/mnt/read only/new'", "", true},
		{"mount -o remount,bind,rw /etc/file; echo > /etc/file", "", true},
		{"echo > /mnt/foreign/new", "", true},
		{"echo new > /mnt/mapped/new && cat '/mnt/read only/new'", "new\n", false},
		{"ls /mnt/all/below /mnt/foreign/below", "/mnt/all/below:\ndeep\n\n/mnt/foreign/below:\n", false},
		{"mount -o remount,bind,rw /mnt/all/below; echo > /mnt/all/below/new", "", true},
		{"ls /mnt", "all\nforeign\nmapped\nread only\n", false},
	} {
		if stdout, stderr, code := run(t, r, s, shell(c.command)); stdout != c.want || (code != 0) != c.fails {
			t.Errorf("%s: %d %q %q", c.command, code, stdout, stderr)
		}
	}
	if info, err := os.Stat(filepath.Join(given, "new")); err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		t.Errorf("what root inside wrote: %v, %v", info, err)
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), r.lxcName(s.Name)) {
		t.Errorf("a mount is left on this host, or: %v", err)
	}
}

func TestSystemdNeedNotMountWhatItMayNot(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	if stdout, _, code := run(t, r, s, Command{Args: []string{"grep", " /sys/kernel/debug tmpfs ro", "/proc/mounts"}}); code != 0 {
		t.Errorf("nothing is mounted at /sys/kernel/debug: %q", stdout)
	}
}

func TestContainerMayHaveContainersOnlyIfNestingIsOn(t *testing.T) {
	for _, nesting := range []bool{false, true} {
		r, s := newContainer(t)
		s.Nesting = nesting
		start(t, r, s)
		// What a runtime inside does first.
		_, stderr, code := run(t, r, s, shell("unshare -U -r -m -p -f mount -t proc proc /mnt"))
		if (code == 0) != nesting {
			t.Errorf("with nesting %t, a namespace inside gets its own proc: %d %q", nesting, code, stderr)
		}
		must(t, r.Kill(soon(t), s.Name))
	}
}

func TestLimitsHold(t *testing.T) {
	r, s := newContainer(t)
	s.Limits = Limits{Memory: 64 << 20, Swap: -1, Processes: 20, CPUs: "0", CPUWeight: 50, CPUQuota: 50_000, CPUPeriod: 100_000}
	start(t, r, s)
	if _, _, code := run(t, r, s, shell("dd if=/dev/zero of=/dev/null bs=128M count=1")); code != 137 {
		t.Errorf("a command that uses more memory than the container may ended with %d", code)
	}
	if _, _, code := run(t, r, s, shell("for i in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do sleep 1000 & done")); code == 0 {
		t.Error("the container could have more processes than it may")
	}
	u, err := r.Usage(s.Name)
	must(t, err)
	if u.Memory.Total != 64<<20 || u.CPU.AllocatedTime != int64(time.Second)/2 || u.Memory.Usage == 0 || u.Processes == 0 || u.CPU.Usage == 0 {
		t.Errorf("its usage is %+v", u)
	}
}

func TestLimitsChangeTogetherWhileTheContainerRuns(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	before, err := r.Usage(s.Name)
	must(t, err)
	has := func(memory, cpu int64, what string) {
		t.Helper()
		u, err := r.Usage(s.Name)
		must(t, err)
		if u.Memory.Total != memory || u.CPU.AllocatedTime != cpu {
			t.Errorf("%s, it may use %d bytes and %d ns, expected %d and %d", what, u.Memory.Total, u.CPU.AllocatedTime, memory, cpu)
		}
	}
	change := func(l Limits) error {
		s.Limits = l
		return r.Change(soon(t), s, all, nil, nil)
	}
	some := Limits{Memory: 64 << 20, Swap: 1 << 20, Processes: 50, CPUs: "0", CPUWeight: 10, CPUQuota: 25_000, CPUPeriod: 100_000}
	must(t, change(some))
	has(64<<20, int64(time.Second)/4, "with limits")
	if err := change(Limits{Memory: 32 << 20, CPUs: "4000"}); err == nil || !strings.Contains(err.Error(), "no CPU 4000") {
		t.Errorf("a CPU that is not there: %v", err)
	}
	has(64<<20, int64(time.Second)/4, "after a refusal")
	some.Memory, some.CPUQuota = 128<<20, 0
	must(t, change(some))
	has(128<<20, int64(time.Second), "with more memory and one processor")
	must(t, change(Limits{}))
	has(before.Memory.Total, before.CPU.AllocatedTime, "without limits")
}

// requireAddressesOfUsage compares Addresses with Usage. It ignores link-local addresses, which may appear between the two.
func requireAddressesOfUsage(t *testing.T, r *Runtime, s Spec) {
	t.Helper()
	u, err := r.Usage(s.Name)
	must(t, err)
	got, err := r.Addresses(s.Name)
	must(t, err)
	for name, full := range u.Network {
		u.Network[name] = api.InstanceStateNetwork{Addresses: full.Addresses, Type: strings.TrimPrefix(full.Type, "broadcast")}
	}
	isLinkLocal := func(a api.InstanceStateAddress) bool { return a.Scope == "link" }
	if diff := cmp.Diff(u.Network, got, cmpopts.IgnoreSliceElements(isLinkLocal)); diff != "" {
		t.Error(diff)
	}
}

func TestContainerInTheHostsNetworkHasNoAddresses(t *testing.T) {
	r, s := newContainer(t)
	_ = netlink.SetNetNsIdByPid(os.Getpid(), 4711) // it fails if the list of another container has given the namespace an ID
	s.IDs, s.Privileged, s.Raw = nil, true, "lxc.net =\nlxc.net.0.type = none"
	start(t, r, s)
	if got, err := r.Addresses(s.Name); err != nil || len(got) > 0 {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestContainerHasItsInterfaces(t *testing.T) {
	r, s := newContainer(t)
	mac, err := net.ParseMAC("10:66:6a:00:00:01")
	must(t, err)
	must(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "given", HardwareAddr: mac, MTU: 1400}, PeerName: "veth-test0"}))
	outer, err := netlink.LinkByName("veth-test0")
	must(t, err)
	defer netlink.LinkDel(outer)
	must(t, netlink.LinkSetUp(outer))
	s.NICs = []NIC{{Name: "eth0", Link: "given"}}
	start(t, r, s)
	run(t, r, s, shell("ip address add 10.1.2.3/24 dev eth0"))
	u, err := r.Usage(s.Name)
	must(t, err)
	eth0 := u.Network["eth0"]
	if eth0.Hwaddr != "10:66:6a:00:00:01" || eth0.HostName != "veth-test0" || eth0.MTU != 1400 || eth0.State != "up" || eth0.Type != "broadcast" ||
		len(eth0.Addresses) == 0 || eth0.Addresses[0] != (api.InstanceStateAddress{Family: "inet", Address: "10.1.2.3", Netmask: "24", Scope: "global"}) {
		t.Errorf("eth0 is %+v", eth0)
	}
	if len(u.Network) != 2 || u.Network["lo"].Type != "loopback" {
		t.Errorf("the interfaces are %+v", u.Network)
	}
	requireAddressesOfUsage(t, r, s)
	run(t, r, s, shell("ip address add 10.1.2.4 peer 10.1.9.9 dev eth0; ip address add 10.5.5.5/32 dev lo; ip address add fd42::7/64 dev eth0"))
	requireAddressesOfUsage(t, r, s)
	for _, change := range []string{
		"ip address del fd42::7/64 dev eth0", "ip link set eth0 down; ip link set eth0 name other", "ip address add 10.7.7.7/32 dev lo",
	} {
		run(t, r, s, shell(change))
		requireAddressesOfUsage(t, r, s)
	}
	for mtu := range 5000 { // the host's events fill the queue, so that the container's is lost
		must(t, netlink.LinkSetMTU(outer, 1400+mtu%2))
	}
	run(t, r, s, shell("ip address del 10.7.7.7/32 dev lo; ip link set other name eth0"))
	requireAddressesOfUsage(t, r, s)
	must(t, r.Freeze(soon(t), s.Name))
	if _, err := r.Addresses(s.Name); !errors.Is(err, ErrNotRunning) {
		t.Errorf("the addresses of a frozen container: %v", err)
	}
	must(t, r.Kill(soon(t), s.Name))
	if _, err := r.Addresses(s.Name); !errors.Is(err, ErrNotRunning) {
		t.Errorf("the addresses of a stopped container: %v", err)
	}
	if _, err := netlink.LinkByName("given"); err != nil {
		t.Error("the host did not get its interface back: ", err)
	}
	u, err = r.Usage(s.Name)
	if diff := cmp.Diff(api.InstanceState{Status: "Stopped", StatusCode: api.Stopped}, u); diff != "" || err != nil {
		t.Errorf("the usage of a stopped container: %v %s", err, diff)
	}
}

func stop(ctx context.Context, r *Runtime, name string) error {
	_, err := r.Shutdown(ctx, name, true)
	return err
}
