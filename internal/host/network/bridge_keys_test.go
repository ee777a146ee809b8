package network

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestMulticastSnoopingFollowsItsKey(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	n := bridge("brsnoop", map[string]string{snoopingKey: "false", "bridge.mtu": "1300"})
	create(t, m, n)
	for _, value := range []string{"false", "", "false", "true"} {
		next := bridge("brsnoop", map[string]string{snoopingKey: value, "bridge.mtu": "1300"})
		must(t, m.Update(t.Context(), n, next))
		n = next
		link, err := netlink.LinkByName(n.Name)
		must(t, err)
		if on := *link.(*netlink.Bridge).MulticastSnooping; on != (value != "false") || link.Attrs().MTU != 1300 {
			t.Errorf("%q: snooping is %t, and the MTU %d", value, on, link.Attrs().MTU)
		}
	}
}

func TestDnsmasqOmitsAdvertisementsAndHostsOnRequest(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	for _, c := range []struct{ key, value, dhcpRange string }{
		{"ipv6.dhcp", "false", ""},
		{"ipv6.dhcp", "true", "--dhcp-range=::,static"},
		{"ipv6.dhcp.stateful", "true", "--dhcp-range=::2,::ffff:ffff:ffff:ffff,constructor:br0,64,1h"},
	} {
		args, err := m.serverArgs(Network{Name: "br0", Type: "bridge", Config: map[string]string{
			"ipv6.address": "fd42::1/64", "ipv6.ra": "false", "dns.include_hosts": "false", c.key: c.value,
		}})
		must(t, err)
		ipv6 := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg != "--enable-ra" && !strings.HasPrefix(arg, "--dhcp-range") })
		if strings.Join(ipv6, " ") != c.dhcpRange || !slices.Contains(args, "--no-hosts") {
			t.Errorf("%s=%s: %q", c.key, c.value, args)
		}
		if _, err := exec.LookPath("dnsmasq"); err == nil {
			if out, err := exec.Command("dnsmasq", append(args, "--conf-file=/dev/null", "--test")...).CombinedOutput(); err != nil {
				t.Errorf("%s=%s: %s", c.key, c.value, out)
			}
		}
	}
}

func TestDnsmasqAdvertisesTheBridgesGlobalAddressAsNameServer(t *testing.T) {
	for servers, want := range map[string]string{
		"":             "--dhcp-option-force=option6:dns-server,[fd42::1]",
		"2001:db8::53": "--dhcp-option-force=option6:dns-server,[2001:db8::53]",
		"192.0.2.53":   "--dhcp-option=option6:dns-server",
	} {
		n := Network{Config: map[string]string{"ipv6.address": "fd42::1/64", "dns.nameservers": servers}}
		if got := resolverOptions(n, 6); !slices.Equal(got, []string{want}) {
			t.Errorf("with %q, the options are %q", servers, got)
		}
	}
}
