package fence

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/testenv/ownnet"
)

// checkOnly is the variable that makes the test binary print the result of Check.
const checkOnly = "FENCE_TEST_CHECK_ONLY"

func TestMain(m *testing.M) {
	if os.Getenv(checkOnly) != "" {
		fmt.Print(Check())
		return
	}
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// experimentalType is an EtherType for local experiments, in either byte order.
const experimentalType = 0x8888

// openEnd returns a packet socket on an interface.
func openEnd(t *testing.T, name string) int {
	link, err := netlink.LinkByName(name)
	must(t, err)
	must(t, netlink.LinkSetUp(link))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, experimentalType)
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	must(t, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: experimentalType, Ifindex: link.Attrs().Index}))
	return fd
}

// arrives reports whether a frame crosses the link. If one is expected, it is repeated until the link is ready.
func arrives(from, to int, expected bool) bool {
	frame := append(bytes.Repeat([]byte{0xff}, 12), 0x88, 0x88)
	for attempt := 0; attempt == 0 || expected && attempt < 300; attempt++ {
		_, _ = unix.Write(from, frame) // fails if the egress filter drops it
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(to), Events: unix.POLLIN}}, 100); n > 0 {
			for n > 0 {
				n, _, _ = unix.Recvfrom(to, frame, unix.MSG_DONTWAIT)
			}
			return true
		}
	}
	return false
}

func TestFenceClosesBothDirectionsAtItsDeadlineWithoutAProcess(t *testing.T) {
	if !ownnet.Inside() {
		t.Skip("needs root")
	}
	must(t, Check())
	veth := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "host"}, PeerName: "guest"}
	must(t, netlink.LinkAdd(veth))
	index := veth.Attrs().Index
	host, guest := openEnd(t, "host"), openEnd(t, "guest")
	expect := func(when string, open bool) {
		t.Helper()
		if in, out := arrives(host, guest, open), arrives(guest, host, open); in != open || out != open {
			t.Fatalf("%s: to the guest %t, from the guest %t; want %t", when, in, out, open)
		}
	}
	if f, err := Open(index); f != nil || err != nil {
		t.Fatalf("Open without a fence: %v, %v", f, err)
	}
	expect("without a fence", true)

	far := Now() + time.Hour
	f, err := Attach(index, far)
	must(t, err)
	must(t, f.Close())
	expect("before the deadline", true)

	f, err = Open(index)
	must(t, err)
	if deadline, err := f.Deadline(); deadline != far || err != nil {
		t.Fatalf("the reopened fence has the deadline %v (%v), want %v", deadline, err, far)
	}
	soon := Now() + 50*time.Millisecond
	must(t, f.SetDeadline(soon))
	must(t, f.Close())
	<-time.After(soon - Now())
	expect("after the deadline", false)

	f, err = Attach(index, soon)
	must(t, err)
	defer f.Close()
	expect("after a late renewal", false)
	must(t, f.SetDeadline(far))
	expect("after a renewal", true)

	must(t, f.SetDeadline(0))
	must(t, Detach(index))
	expect("after Detach", true)

	must(t, netlink.LinkDel(veth))
	successor := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "host"}, PeerName: "guest"}
	must(t, netlink.LinkAdd(successor))
	host, guest = openEnd(t, "host"), openEnd(t, "guest")
	f, err = Attach(successor.Attrs().Index, 0)
	must(t, err)
	defer f.Close()
	must(t, Detach(index))
	expect("after Detach of an earlier interface with the same name", false)
	if _, err := Attach(index, far); !errors.Is(err, unix.ENODEV) {
		t.Errorf("Attach to a deleted interface: %v", err)
	}
}

func TestCheckRefusesAShiftedBootClock(t *testing.T) {
	if _, err := os.Stat("/proc/self/ns/time"); err != nil || !ownnet.Inside() {
		t.Skip("needs root and time namespaces")
	}
	self, err := os.Executable()
	must(t, err)
	for seconds, want := range map[string]error{"0": nil, "3600": errShiftedClock, "5": errShiftedClock, "-5": errShiftedClock} {
		cmd := exec.CommandContext(t.Context(), "unshare", "--time", "--fork", "--boottime="+seconds, self)
		cmd.Env = append(os.Environ(), checkOnly+"=1")
		if said, err := cmd.CombinedOutput(); err != nil || string(said) != fmt.Sprint(want) {
			t.Errorf("with an offset of %s seconds, Check returns %s (%v), want %v", seconds, said, err, want)
		}
	}
}
