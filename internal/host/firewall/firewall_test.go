package firewall

import (
	"net/netip"
	"strings"
	"testing"
)

// causes returns what the tables block for a routed bridge br0 with DHCP.
func causes(tables []*table) string {
	bridge := Bridge{Name: "br0", Subnets: []Subnet{{Gateway: netip.MustParsePrefix("10.9.0.1/24"), DHCP: true, Routed: true}}}
	var all []string
	for _, b := range blocks(tables, bridge.Name, bridge.flows(links{defaults: map[string]string{ipv4: "eth0"}})) {
		all = append(all, strings.TrimSuffix(b.Cause, " for containers on br0"))
	}
	return strings.Join(all, "; ")
}

func FuzzIptables(f *testing.F) {
	const policy = "the FORWARD policy DROP of iptables blocks outbound traffic"
	const replies = "\n-A FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
	known := map[string]string{
		":FORWARD ACCEPT": "",
		":FORWARD DROP":   policy,
		":FORWARD DROP\n-A FORWARD -i br0 -j ACCEPT":                                                  policy,
		":FORWARD DROP\n-A FORWARD -i br+ -j ACCEPT" + replies:                                        "",
		":FORWARD DROP\n-A FORWARD -s 10.0.0.0/8 -j ACCEPT" + replies:                                 "",
		":FORWARD DROP\n-A FORWARD ! -i br0 -j ACCEPT":                                                policy,
		":FORWARD DROP\n-A FORWARD -m mark --mark 1 -j ACCEPT":                                        "",
		":FORWARD ACCEPT\n-A FORWARD -m set --match-set bad src -j DROP":                              "",
		":INPUT DROP\n-A INPUT -p udp -m udp --dport 67:68 -j ACCEPT":                                 "the INPUT policy DROP of iptables blocks DNS",
		":INPUT ACCEPT\n:own -\n-A INPUT -j own\n-A own -m comment --comment \"-j ACCEPT\" -j REJECT": "a rule in the iptables chain own blocks DHCP and DNS",
		":INPUT ACCEPT\n:own -\n-A INPUT -j own\n-A own -i br0 -j RETURN\n-A own -j DROP":             "",
	}
	for rules := range known {
		f.Add(rules)
	}
	f.Fuzz(func(t *testing.T, rules string) {
		got := causes(parseIptables("*filter\n"+rules, "ip", "iptables"))
		if want, ok := known[rules]; ok && got != want {
			t.Errorf("%s\ngot %q, want %q", rules, got, want)
		}
	})
}

func FuzzNftables(f *testing.F) {
	const name = `{"meta": {"key": "iifname"}}`
	known := map[string]string{
		`{"counter": null}`: "DHCP and DNS",
		`{"match": {"op": "==", "left": ` + name + `, "right": "@lan"}}, {"accept": null}`:                                                    "",
		`{"match": {"op": "!=", "left": ` + name + `, "right": "br*"}}, {"accept": null}`:                                                     "DHCP and DNS",
		`{"match": {"op": "==", "left": {"payload": {"protocol": "udp", "field": "dport"}}, "right": {"range": [50, 60]}}}, {"accept": null}`: "DHCP",
		`{"vmap": {"key": ` + name + `, "data": {"set": [["br0", {"accept": null}]]}}}`:                                                       "",
		`{"queue": {"num": 1}}`: "",
	}
	for rule := range known {
		f.Add(rule)
	}
	f.Fuzz(func(t *testing.T, rule string) {
		tables, err := parseNftables([]byte(`{"nftables": [{"table": {"family": "inet", "name": "t"}}, {"set": {"name": "lan", "elem": ["br0"]}},
			{"chain": {"name": "in", "hook": "input", "policy": "drop"}}, {"rule": {"chain": "in", "expr": [` + rule + `]}}]}`))
		got := strings.TrimPrefix(causes(tables), "the nftables table inet t blocks ")
		if want, ok := known[rule]; ok && (err != nil || got != want) {
			t.Errorf("%s\ngot %q, %v, want %q", rule, got, err, want)
		}
	})
}

func TestTunnelAndPublishedPortsHaveTheirOwnRemedies(t *testing.T) {
	bridge := Bridge{
		Name:      "br0",
		Tunnel:    Tunnel{Local: netip.MustParseAddr("192.0.2.1"), Peers: []netip.Addr{netip.MustParseAddr("192.0.2.2")}, Port: 4789},
		Published: []Publication{{Protocol: "tcp", Target: netip.MustParseAddrPort("10.9.0.2:80")}},
	}
	const ufw = ":INPUT DROP\n:FORWARD DROP\n:ufw-before-input -\n-A ufw-before-input -i lo -j ACCEPT\n-A INPUT -j ufw-before-input\n-A FORWARD -j ufw-before-input"
	for rules, want := range map[string]string{
		":INPUT DROP": "iptables -I INPUT -p udp --dport 4789 -j ACCEPT",
		":INPUT DROP\n-A INPUT -s 192.0.2.0/24 -p udp --dport 4789 -j ACCEPT": "",
		":FORWARD DROP\n-A FORWARD -i br0 -j ACCEPT":                          "iptables -I FORWARD -o br0 -m conntrack --ctstate DNAT -j ACCEPT && ",
		":FORWARD DROP\n-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT":     "",
		ufw: "`ufw route allow out on br0 && ufw allow 4789/udp`",
	} {
		var got string
		for _, b := range blocks(parseIptables("*filter\n"+rules, "ip", "iptables"), bridge.Name, bridge.flows(links{others: []string{"eth0"}})) {
			got += b.Remedy
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s\ngot %q, want %q", rules, got, want)
		}
	}
}

func TestTableOfTheACLsIsNoHostFirewall(t *testing.T) {
	for name, blocks := range map[string]bool{"incus_acl_5209": false, "incus_by_admin": true} {
		dropping := &table{family: "inet", name: name, bases: []baseChain{{name: "forward", hook: "forward", policyDrop: true}}}
		if got := causes([]*table{dropping}); (got != "") != blocks {
			t.Errorf("the table %s gives %q", name, got)
		}
	}
}
