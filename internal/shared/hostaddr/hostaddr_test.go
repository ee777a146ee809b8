package hostaddr

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func on(link int, prefix string, state State) Address {
	return Address{Prefix: netip.MustParsePrefix(prefix), Interface: link, State: state}
}

func host() List {
	slaac := on(2, "2001:db8::5054/64", Lasting)
	slaac.Dynamic = true
	return List{
		on(2, "2001:db8::7e/64", Temporary), on(2, "2001:db8::bad/64", Tentative), on(2, "2001:db8:9::2/64", Expiring),
		on(2, "2001:db8::53/128", Deprecated), slaac, on(2, "fd00::2/64", Lasting), on(2, "2001:db8::2/64", Lasting),
		on(3, "2001:db8:3::7e/64", Temporary), on(3, "192.0.2.2/24", Lasting),
	}
}

func TestLastingAddressesArePreferred(t *testing.T) {
	for subnet, want := range map[netip.Prefix]string{
		{}:                                       "[192.0.2.2 fd00::2 2001:db8::2 2001:db8::5054 2001:db8::53 2001:db8:3::7e]",
		netip.MustParsePrefix("2001:db8::/64"):   "[2001:db8::2 2001:db8::5054 2001:db8::53]",
		netip.MustParsePrefix("2001:db8:9::/64"): "[2001:db8:9::2]",
	} {
		if got := fmt.Sprint(host().Preferred(subnet)); got != want {
			t.Errorf("in %v: got %s, want %s", subnet, got, want)
		}
	}
}

func TestAddressThatWillBeRemovedIsReplacedAndExplained(t *testing.T) {
	for _, tt := range []struct{ ip, replaced, cause, advised string }{
		{"2001:db8::7e", "2001:db8::2", "temporary", "2001:db8::2"},
		{"2001:db8:9::2", "fd00::2", "deprecated", "fd00::2"},
		{"2001:db8:3::7e", "2001:db8:3::7e", "temporary", "invalid IP"},
		{"2001:db8::5054", "2001:db8::5054", "", "invalid IP"},
		{"2001:db8::53", "2001:db8::53", "", "invalid IP"},
		{"127.0.0.1", "127.0.0.1", "", "invalid IP"},
	} {
		ip := netip.MustParseAddr(tt.ip)
		if got := host().Replace(ip).String(); got != tt.replaced {
			t.Errorf("%s is replaced by %s, want %s", ip, got, tt.replaced)
		}
		cause, advised := host().Removal(ip)
		if (cause == "") != (tt.cause == "") || !strings.Contains(cause, tt.cause) || advised.String() != tt.advised {
			t.Errorf("%s: got %q and %s, want %q and %s", ip, cause, advised, tt.cause, tt.advised)
		}
	}
}

func TestKernelFlagsDecideTheState(t *testing.T) {
	for _, tt := range []struct {
		prefix  string
		dynamic bool
		flags   int
		want    State
	}{
		{"192.0.2.2/24", false, unix.IFA_F_SECONDARY, Lasting},
		{"2001:db8::2/64", true, unix.IFA_F_MANAGETEMPADDR, Lasting},
		{"2001:db8::2/64", true, unix.IFA_F_TEMPORARY, Temporary},
		{"2001:db8::2/64", true, unix.IFA_F_DEPRECATED, Expiring},
		{"2001:db8::2/64", false, unix.IFA_F_DEPRECATED, Deprecated},
		{"2001:db8::2/64", false, unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED, Tentative},
	} {
		if got := stateOf(Address{Prefix: netip.MustParsePrefix(tt.prefix), Dynamic: tt.dynamic}, tt.flags); got != tt.want {
			t.Errorf("%+v: got %d", tt, got)
		}
	}
}
