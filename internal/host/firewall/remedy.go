package firewall

import (
	"fmt"
	"slices"
	"strings"

	"incusd/internal/shared/textfmt"
)

// A tool is the way in which an administrator adds a rule to a firewall.
type tool int

const (
	iptables tool = iota
	docker
	nftables
	ufw
	firewalld
)

// firewall names the firewall that drops a packet, and its tool.
func (d dropSite) firewall() (owner string, _ tool) {
	t := d.table
	switch {
	case t.name == "firewalld":
		return "firewalld", firewalld
	case t.program == "":
		return fmt.Sprintf("the nftables table %s %s", t.family, t.name), nftables
	// A disabled ufw leaves its chains behind, empty.
	case d.managedBy("ufw") && len(t.chains["ufw-before-input"])+len(t.chains["ufw6-before-input"]) > 0:
		return "ufw", ufw
	case d.managedBy("DOCKER-USER"):
		return "Docker's firewall", docker
	case d.chain == "":
		return fmt.Sprintf("the %s policy DROP of %s", d.base.name, t.program), iptables
	}
	return fmt.Sprintf("a rule in the %s chain %s", t.program, d.chain), iptables
}

// remedy names the firewall that drops a packet of a flow, and returns the shell commands that let the flow pass there.
func (d dropSite) remedy(bridge string, f flow) (owner string, commands []string) {
	owner, firewall := d.firewall()
	switch {
	case f.opening != opening{}:
		return owner, f.opening.commands(d, firewall, f.link)
	case firewall == firewalld:
		return owner, firewalldTrust(bridge)
	case firewall == ufw && d.base.hook == output:
		return owner, []string{d.ufwAllow() + " out on " + textfmt.ShellWords(bridge)}
	case firewall == ufw:
		return owner, []string{d.ufwAllow() + " in on " + textfmt.ShellWords(bridge)}
	case firewall == nftables:
		return owner, d.acceptRules(fmt.Sprintf("iifname %q", bridge), fmt.Sprintf("oifname %q", bridge),
			" ct state established,related", d.nftAccept)
	}
	accept := func(match string) string { return d.iptablesAccept(firewall, match) }
	return owner, d.acceptRules("-i "+textfmt.ShellWords(bridge), "-o "+textfmt.ShellWords(bridge),
		" -m conntrack --ctstate RELATED,ESTABLISHED", accept)
}

// managedBy reports whether the packet visits chains whose names have the prefix, and is dropped there or by policy.
func (d dropSite) managedBy(prefix string) bool {
	if d.chain != "" {
		return strings.HasPrefix(d.chain, prefix)
	}
	return slices.ContainsFunc(d.table.chains[d.base.name], func(r rule) bool { return strings.HasPrefix(r.target, prefix) })
}

func firewalldTrust(link string) []string {
	return []string{"firewall-cmd --permanent --zone=trusted --change-interface=" + textfmt.ShellWords(link), "firewall-cmd --reload"}
}

// ufwAllow returns the beginning of the ufw command that allows a packet.
func (d dropSite) ufwAllow() string {
	command := "ufw"
	if d.base.hook == forward {
		command += " route"
	}
	if strings.Contains(d.chain, "-user-") { // a deny rule of the administrator would come first
		command += " prepend"
	}
	return command + " allow"
}

func (d dropSite) iptablesAccept(firewall tool, match string) string {
	program, chain := d.table.program, d.base.name
	if d.table.name != "filter" {
		program += " -t " + textfmt.ShellWords(d.table.name)
	}
	if firewall == docker {
		chain = "DOCKER-USER"
	}
	return fmt.Sprintf("%s -I %s %s -j ACCEPT", program, textfmt.ShellWords(chain), match)
}

func (d dropSite) nftAccept(match string) string {
	return "nft " + textfmt.ShellWords(fmt.Sprintf("insert rule %s %s %s %s accept", d.table.family, d.table.name, d.base.name, match))
}

// acceptRules chooses among the matches for packets from the bridge, to the bridge, and of existing connections.
func (d dropSite) acceptRules(in, out, established string, command func(match string) string) []string {
	switch d.base.hook {
	case input:
		return []string{command(in)}
	case output:
		return []string{command(out)}
	}
	return []string{command(in), command(out + established)}
}
