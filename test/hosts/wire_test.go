package hosts

import (
	"math/rand/v2"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// A wire carries the frames of one host to the hub and back, through the test's process. It needs no netem in the kernel, and
// sees packets in their real size, which a veth pair hides by segmentation offload.
type wire struct {
	// delay is the time in each direction, as a time.Duration.
	delay atomic.Int64
	// lossPercent is the share of the frames that is lost in each direction.
	lossPercent atomic.Int64
	// maxOut and maxIn are the sizes of the largest IP packets that pass from and to the host; 0 is no limit.
	maxOut, maxIn atomic.Int64
	// limitedTo, if set, restricts these limits to the packets from and to one IPv4 address.
	limitedTo atomic.Pointer[netip.Addr]
}

// rewire puts a wire between the host and the hub, and gives all interfaces on the way that MTU.
func (h *host) rewire(mtu int) *wire {
	h.t.Helper()
	hub := h.at(h.hub)
	link := func(in *netlink.Handle, name string) netlink.Link {
		found, err := in.LinkByName(name)
		h.must(err)
		return found
	}
	side, port, near, far := "br-"+h.name, "to-"+h.name, "near-"+h.name, "far-"+h.name
	h.must(hub.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: side}}))
	nearTap, farTap := h.tap(near), h.tap(far)
	for _, p := range [][2]string{{port, side}, {near, side}, {far, "hub"}} {
		h.must(hub.LinkSetMTU(link(hub, p[0]), mtu))
		h.must(hub.LinkSetMaster(link(hub, p[0]), link(hub, p[1])))
		h.up(hub, p[0])
	}
	h.up(hub, side)
	h.must(h.links.LinkSetMTU(link(h.links, "eth0"), mtu))

	w := &wire{}
	var carriers sync.WaitGroup
	carriers.Go(func() { w.carry(nearTap, farTap, &w.maxOut) })
	carriers.Go(func() { w.carry(farTap, nearTap, &w.maxIn) })
	h.t.Cleanup(func() {
		h.stop() // while it can still reach the others
		nearTap.Close()
		farTap.Close()
		carriers.Wait()
	})
	return w
}

// tap creates a TAP device beside the hub, which lasts until the file is closed.
func (l *lab) tap(name string) *os.File {
	l.t.Helper()
	tap := &netlink.Tuntap{
		LinkAttrs: netlink.LinkAttrs{Name: name}, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI, Queues: 1, NonPersist: true,
	}
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread stays in the hub's namespace
		if err := netns.Set(l.hub); err != nil {
			created <- err
			return
		}
		created <- netlink.LinkAdd(tap)
	}()
	if err := <-created; err != nil {
		l.t.Skipf("TAP devices cannot be created here: %v", err)
	}
	return tap.Fds[0]
}

// carry copies frames until from is closed.
func (w *wire) carry(from, to *os.File, limit *atomic.Int64) {
	const ethernetHeader = 14
	type frame struct {
		data []byte
		due  time.Time
	}
	frames := make(chan frame, 4096)
	go func() {
		defer close(frames)
		buffer := make([]byte, 1<<16)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			if !w.drops(buffer[ethernetHeader:n], limit.Load()) && rand.Int64N(100) >= w.lossPercent.Load() {
				frames <- frame{append([]byte(nil), buffer[:n]...), time.Now().Add(time.Duration(w.delay.Load()))}
			}
		}
	}()
	for f := range frames {
		time.Sleep(time.Until(f.due)) // the latency of the wire
		_, _ = to.Write(f.data)       // a frame that cannot be written is lost
	}
}

// drops reports whether an IP packet exceeds a limit that applies to it.
func (w *wire) drops(packet []byte, limit int64) bool {
	if limit == 0 || int64(len(packet)) <= limit {
		return false
	}
	source, destination := netip.AddrFrom4([4]byte(packet[12:])), netip.AddrFrom4([4]byte(packet[16:]))
	only := w.limitedTo.Load()
	return only == nil || *only == source || *only == destination
}
