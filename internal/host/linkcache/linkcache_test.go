package linkcache

import (
	"fmt"
	"net"
	"runtime"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// cacheInNewNamespace moves the test to an empty network namespace. Its thread ends with it.
func cacheInNewNamespace(t *testing.T) *Cache {
	t.Helper()
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("needs a network namespace: %v", err)
	}
	c := &Cache{}
	t.Cleanup(c.Reset)
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// describe returns the attributes that List keeps current.
func describe(t *testing.T, list func() ([]netlink.Link, error)) (all []string) {
	t.Helper()
	links, err := list()
	must(t, err)
	for _, link := range links {
		a := link.Attrs()
		all = append(all, fmt.Sprint(a.Index, " ", link.Type(), " ", a.Name, " ", a.MTU, a.MasterIndex, a.Flags&net.FlagUp))
	}
	return all
}

func veth(name string) *netlink.Veth {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	return &netlink.Veth{LinkAttrs: attrs, PeerName: name + "-peer"}
}

func TestEachChangeIsListedAtOnce(t *testing.T) {
	c := cacheInNewNamespace(t)
	port, bridge := veth("port"), &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "bridge"}}
	for _, change := range []struct {
		name  string
		apply func() error
	}{
		{"add a bridge", func() error { return netlink.LinkAdd(bridge) }},
		{"add a veth", func() error { return netlink.LinkAdd(port) }},
		{"rename", func() error { return netlink.LinkSetName(port, "renamed") }},
		{"resize while down", func() error { return netlink.LinkSetMTU(port, 1400) }},
		{"attach while down", func() error { return netlink.LinkSetMaster(port, bridge) }},
		{"detach while down", func() error { return netlink.LinkSetNoMaster(port) }},
		{"up", func() error { return netlink.LinkSetUp(port) }},
		{"attach", func() error { return netlink.LinkSetMaster(port, bridge) }},
		{"resize", func() error { return netlink.LinkSetMTU(port, 1300) }},
		{"down", func() error { return netlink.LinkSetDown(port) }},
		{"delete", func() error { return netlink.LinkDel(port) }},
		{"overflow the socket", func() error {
			for n := range 200 {
				must(t, netlink.LinkAdd(veth(fmt.Sprint("many", n))))
			}
			return nil
		}},
	} {
		before := describe(t, c.List)
		must(t, change.apply())
		got, want := describe(t, c.List), describe(t, netlink.LinkList)
		if slices.Equal(before, want) || !slices.Equal(got, want) {
			t.Fatalf("%s: listed %q, then %q; the kernel has %q", change.name, before, got, want)
		}
	}
}

func TestUnchangedInterfacesAreNotReadAgain(t *testing.T) {
	c := cacheInNewNamespace(t)
	first, err := c.List()
	must(t, err)
	loopback := first[0]
	first[0] = nil // the slice belongs to the caller
	second, err := c.List()
	must(t, err)
	if second[0] != loopback {
		t.Fatalf("the second list has %v, and not the link of the first", second[0])
	}
}
