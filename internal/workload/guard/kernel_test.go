package guard

import (
	"errors"
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestFloatingIPv6AddressStaysDeprecatedWithAndWithoutALease(t *testing.T) {
	runtime.LockOSThread() // the thread ends with the test, and its namespace with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("needs root: %v", err)
	}
	lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}
	a := netip.MustParseAddr("2001:db8::50")
	if err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(a.AsSlice())}); err != nil {
		t.Fatal(err)
	}
	k := kernel{floating: map[netip.Addr]netlink.Addr{}}
	for _, lifetime := range []time.Duration{time.Hour, 0} {
		setErr := k.SetLifetime(a, lifetime, false)
		found, listErr := netlink.AddrList(lo, netlink.FAMILY_V6)
		if err := errors.Join(setErr, listErr); err != nil || len(found) != 1 {
			t.Fatal(found, err)
		}
		if got := found[0]; got.PreferedLft != 0 || (got.ValidLft > 3600) != (lifetime == 0) {
			t.Errorf("with the lifetime %v, it is preferred for %d s and valid for %d s", lifetime, got.PreferedLft, got.ValidLft)
		}
	}
}
