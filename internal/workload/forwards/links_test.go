package forwards

import (
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/internal/testenv/ownnet"
	"incusd/internal/testenv/poll"
)

func TestMain(m *testing.M) {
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

// newLink creates an interface that is up, and has an address with its subnet.
func newLink(t *testing.T, name, cidr string) netlink.Link {
	if !ownnet.Inside() {
		t.Skip("a network namespace of its own needs root")
	}
	link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}}
	must(t, netlink.LinkAdd(link))
	t.Cleanup(func() { must(t, netlink.LinkDel(link)) })
	address, err := netlink.ParseAddr(cidr)
	must(t, err)
	must(t, netlink.AddrAdd(link, address))
	must(t, netlink.LinkSetUp(link))
	return link
}

func TestDeletedAddressIsReportedAndAnExpiredOneIsNot(t *testing.T) {
	link := newLink(t, "lan0", "192.0.2.1/24")
	reported, ended := make(chan netip.Addr, 10_000), make(chan error, 1)
	go func() {
		ended <- Kernel{}.WatchAddresses(t.Context(), func(a netip.Addr, index int) {
			if index == link.Attrs().Index {
				reported <- a
			}
		})
	}()
	t.Cleanup(func() {
		poll.Require(t, time.Minute, "the watch ends with its context", poll.True(func() bool { return len(ended) > 0 }))
	})
	// awaitReport repeats the deletion, because the subscription may not exist yet. It returns all reports up to that one.
	awaitReport := func(text string) map[netip.Addr]bool {
		a, seen := netip.MustParseAddr(text), map[netip.Addr]bool{}
		poll.Require(t, time.Minute, "the deletion of "+text+" is reported", poll.True(func() bool {
			must(t, netlink.AddrAdd(link, hostAddress(a)))
			must(t, netlink.AddrDel(link, hostAddress(a)))
			for len(reported) > 0 {
				seen[<-reported] = true
			}
			return seen[a]
		}))
		return seen
	}
	awaitReport("192.0.2.50")

	leased := []netip.Addr{netip.MustParseAddr("192.0.2.51"), netip.MustParseAddr("2001:db8::51")}
	for _, a := range leased {
		address := hostAddress(a)
		address.ValidLft = 2
		if a.Is4() {
			address.PreferedLft = address.ValidLft
		}
		must(t, netlink.AddrAdd(link, address))
	}
	poll.Require(t, time.Minute, "the addresses expire", poll.True(func() bool {
		present, err := Kernel{}.Addresses()
		return err == nil && !present[leased[0]] && !present[leased[1]]
	}))
	if seen := awaitReport("2001:db8::50"); seen[leased[0]] || seen[leased[1]] {
		t.Errorf("the reports are %v", seen)
	}
}

func TestDeletedAddressReturnsToItsInterfaceUnlessItsSubnetHasMoved(t *testing.T) {
	former := newLink(t, "lan0", "203.0.113.1/24")
	other := newLink(t, "wan0", "192.0.2.1/24")
	must(t, netlink.RouteAdd(&netlink.Route{LinkIndex: other.Attrs().Index, Gw: []byte{192, 0, 2, 254}}))
	for address, want := range map[string]string{"198.51.100.5": "lan0", "192.0.2.5": "wan0"} {
		if got, err := (Kernel{}).AddAddress(netip.MustParseAddr(address), netip.Addr{}, former.Attrs().Index); got != want || err != nil {
			t.Errorf("%s is on %q, want %s: %v", address, got, want, err)
		}
	}
}

func TestAddressIsInSubnetUnlessARouterLeadsToIt(t *testing.T) {
	link := newLink(t, "lan0", "192.0.2.1/24")
	for subnet, gateway := range map[string]net.IP{"198.51.100.0/24": nil, "203.0.113.0/24": net.ParseIP("192.0.2.254")} {
		destination, err := netlink.ParseIPNet(subnet)
		must(t, err)
		must(t, netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Dst: destination, Gw: gateway}))
	}
	for _, floating := range []string{"192.0.2.51", "203.0.113.51"} {
		must(t, netlink.AddrAdd(link, hostAddress(netip.MustParseAddr(floating))))
	}
	for address, want := range map[string]bool{
		"192.0.2.50": true, "192.0.2.51": true, "198.51.100.50": true, "203.0.113.50": false, "203.0.113.51": false, "10.0.0.1": false,
	} {
		if got := (Kernel{}).InSubnet(netip.MustParseAddr(address)); got != want {
			t.Errorf("InSubnet(%s) = %t, want %t", address, got, want)
		}
	}
}
