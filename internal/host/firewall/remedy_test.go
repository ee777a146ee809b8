package firewall

import (
	"net/netip"
	"strings"
	"testing"
)

func TestRemedyUsesTheToolThatOwnsTheRules(t *testing.T) {
	iptables := func(rules string) []*table { return parseIptables("*filter\n"+rules, "ip", "iptables") }
	nftables := func(name string) []*table {
		return []*table{{family: "inet", name: name, bases: []baseChain{{"in", input, true}}}}
	}
	const ufw = ":ufw-before-input -\n:ufw-before-forward -\n:ufw-user-input -\n" +
		"-A INPUT -j ufw-before-input\n-A FORWARD -j ufw-before-forward\n"
	const enabled = "-A ufw-before-input -j ufw-user-input\n"
	for _, c := range []struct {
		tables []*table
		want   string
	}{
		{iptables(":INPUT DROP\n:FORWARD DROP\n" + ufw + enabled), "ufw allow in on br0 && ufw route allow in on br0"},
		{iptables(":INPUT ACCEPT\n:FORWARD ACCEPT\n" + ufw + enabled + "-A ufw-user-input -j DROP"), "ufw prepend allow in on br0"},
		{iptables(":INPUT DROP\n:FORWARD ACCEPT\n" + ufw), "iptables -I INPUT -i br0 -j ACCEPT"}, // ufw is disabled
		{
			iptables(":FORWARD DROP\n:DOCKER-USER -\n-A FORWARD -j DOCKER-USER"),
			"iptables -I DOCKER-USER -i br0 -j ACCEPT && iptables -I DOCKER-USER -o br0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
		},
		{nftables("filter"), `nft 'insert rule inet filter in iifname "br0" accept'`},
		{nftables("firewalld"), "firewall-cmd --permanent --zone=trusted --change-interface=br0 && firewall-cmd --reload"},
	} {
		bridge := Bridge{Name: "br0", Subnets: []Subnet{{Gateway: netip.MustParsePrefix("10.9.0.1/24"), DHCP: true, Routed: true}}}
		got := blocks(c.tables, bridge.Name, bridge.flows(links{defaults: map[string]string{ipv4: "eth0"}}))
		if len(got) != 1 || !strings.Contains(got[0].Remedy, "`"+c.want+"`") {
			t.Errorf("got %+v, want one remedy %s", got, c.want)
		}
	}
}
