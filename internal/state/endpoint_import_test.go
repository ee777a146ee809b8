package state

import (
	"slices"
	"strings"
	"testing"
)

// importOnBridge creates the instance cN with the former addresses of its NIC, and returns the warnings.
func (w *world) importOnBridge(n int, former []string, settings ...string) []string {
	w.t.Helper()
	b := onBridge(n, "id1", settings...)
	var warnings []string
	b.Addresses, warnings = w.s.View().PlanAddresses(&b.Instance, map[string][]string{"eth0": former, "gone": former})
	w.must(KindInstanceCreate, b)
	return warnings
}

func TestImportKeepsOnlyAddressesThatItCouldRequest(t *testing.T) {
	t.Parallel()
	stateful := []string{"ipv6.address=fd42::1/64", "ipv6.dhcp.stateful=true"}
	slaac := []string{"ipv6.address=fd42::1/64"}
	for name, c := range map[string]struct {
		network, nic, former []string
		warning              string // empty if the addresses are kept
	}{
		"free":                    {network: stateful, former: []string{"10.0.0.77", "fd42::77"}},
		"a member's":              {former: []string{"10.0.0.254"}},
		"static":                  {nic: []string{"ipv4.address=10.0.0.77"}, former: []string{"10.0.0.77"}},
		"from the MAC address":    {network: slaac, former: []string{"fd42::1266:6aff:fe00:2"}},
		"from another MAC":        {network: slaac, former: []string{"fd42::1266:6aff:fe00:9"}, warning: "does not derive from its MAC"},
		"another instance's":      {former: []string{"10.0.0.5"}, warning: "another instance has it"},
		"the gateway":             {former: []string{"10.0.0.1"}, warning: "does not assign"},
		"the broadcast address":   {former: []string{"10.0.0.255"}, warning: "does not assign"},
		"in another subnet":       {former: []string{"10.0.1.77"}, warning: "does not assign"},
		"of a missing family":     {former: []string{"fd42::77"}, warning: "does not assign"},
		"mapped to IPv6":          {network: stateful, former: []string{"::ffff:10.0.0.5"}, warning: "does not assign"},
		"outside the ranges":      {network: []string{"ipv4.dhcp.ranges=10.0.0.2-10.0.0.9"}, former: []string{"10.0.0.77"}, warning: "does not assign"},
		"replaced by an override": {nic: []string{"ipv4.address=10.0.0.78"}, former: []string{"10.0.0.77"}, warning: "it has ipv4.address=10.0.0.78"},
	} {
		t.Run(name, func(t *testing.T) {
			w := withOverlay(t, c.network...)
			w.launchOnBridge(1, "id1", "ipv4.address=10.0.0.5")
			warnings := w.importOnBridge(2, append([]string{"no address"}, c.former...), c.nic...)
			w.must(KindInstanceSettle, InstanceSettle{ID: "i2"})
			has := w.s.View().OverlayAddresses("i2")["eth0"]
			for _, address := range c.former {
				if slices.Contains(has, address) != (c.warning == "") {
					t.Errorf("the NIC has %v", has)
				}
			}
			if said := strings.Join(warnings, "\n"); len(warnings) > 1 || (said == "") != (c.warning == "") || !strings.Contains(said, c.warning) {
				t.Errorf("warnings %q, want %q", warnings, c.warning)
			}
		})
	}
}

func TestImportOntoAStandardBridgeWarnsOfItsAddress(t *testing.T) {
	w := withBridge(t, "ipv4.address=10.0.0.1/24")
	if warnings := w.importOnBridge(1, []string{"10.0.0.77"}); len(warnings) != 1 || !strings.Contains(warnings[0], "not an overlay") {
		t.Errorf("warnings: %q", warnings)
	}
}

func TestImportFailsIfItsAddressIsTakenMeanwhile(t *testing.T) {
	w := withOverlay(t)
	b := onBridge(2, "id1")
	b.Addresses, _ = w.s.View().PlanAddresses(&b.Instance, map[string][]string{"eth0": {"10.0.0.77"}})
	w.launchOnBridge(1, "id1", "ipv4.address=10.0.0.77")
	w.conflict(KindInstanceCreate, b, `"10.0.0.77" already defined`)
}
