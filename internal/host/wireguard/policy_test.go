package wireguard

import (
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/testenv/ownnet"
)

// TestMain runs all tests in a network of their own.
func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	os.Exit(m.Run())
}

func TestMeshStaysAheadOfOtherRoutingRules(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil || !ownnet.Inside() {
		t.Skip("the test needs root and the program ip")
	}
	sh := func(script string) string {
		t.Helper()
		output, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, output)
		}
		return strings.Join(strings.Fields(string(output)), " ")
	}
	const ownRules = "ip -6 rule | grep 'to fd00:1:2::/48 lookup main' | cut -d: -f1"
	prefix := netip.MustParsePrefix("fd00:1:2::/48")
	sh(`ip link add iwg0 type veth peer name vpn0; ip link set iwg0 up; ip link set vpn0 up
		ip address add fd00:1:2:1::1/48 dev iwg0 nodad; ip -6 route add default dev vpn0 table 52`)
	for _, step := range []struct{ what, script, priority string }{
		{"no VPN", "", ""},
		{"a rule for other addresses", "ip -6 rule add priority 100 to fd7a::/48 lookup 52", ""},
		{"an exit node", "ip -6 rule add priority 5270 lookup 52", "5269"},
		{"no change", "", "5269"},
		{"a deleted rule", "ip -6 rule del priority 5269", "5269"},
		{"a later rule without a priority", "ip -6 rule add not fwmark 51820 lookup 52", "98"},
		{"a kill switch for a part of the mesh", "ip -6 rule add priority 50 to fd00:1:2:2::/64 prohibit", "49"},
		{"the end of all VPNs", "for n in 50 99 5270; do ip -6 rule del priority $n; done", ""},
		{"a VRF", "ip -6 rule add priority 32765 lookup local; ip -6 rule del priority 0; ip -6 rule add priority 1000 fwmark 1 lookup 52", ""},
		{"the first free priority", "ip -6 rule add priority 0 lookup local; ip -6 rule add priority 1 lookup 52", "0"},
	} {
		sh(step.script)
		err := keepMainTable(prefix)
		routes := sh("ip route get fd00:1:2:2::2; ip route get fd00:1:2:1::1")
		if got := sh(ownRules); err != nil || got != step.priority || !strings.Contains(routes, "dev iwg0") || !strings.Contains(routes, "local fd00") {
			t.Fatalf("after %s: %v, the priorities %q (want %q), and the routes %s", step.what, err, got, step.priority, routes)
		}
	}
	new(Interface).Unroute(prefix)
	if got := sh(ownRules); got != "" {
		t.Errorf("the rule %s is left", got)
	}
	for _, script := range []string{"ip -6 rule add priority 0 lookup 52", "ip -6 rule del priority 0 lookup local"} {
		sh(script)
		if err := keepMainTable(prefix); err == nil || !strings.Contains(api.AsError(err).Hint, "ip -6 rule") {
			t.Errorf("after %s, a rule that nothing can precede is reported as %v", script, err)
		}
	}
}
