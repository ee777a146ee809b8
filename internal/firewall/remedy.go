package firewall

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// remedy names the firewall that drops a packet, and returns the shell commands that let the traffic of a bridge pass
// there.
func (d dropSite) remedy(bridge string) (owner string, commands []string) {
	t := d.table
	switch {
	case t.name == "firewalld":
		return "firewalld", []string{"firewall-cmd --permanent --zone=trusted --change-interface=" + quote(bridge), "firewall-cmd --reload"}
	case t.program == "":
		return fmt.Sprintf("the nftables table %s %s", t.family, t.name), d.nftCommands(bridge)
	// A disabled ufw leaves its chains behind, empty.
	case d.managedBy("ufw") && len(t.chains["ufw-before-input"])+len(t.chains["ufw6-before-input"]) > 0:
		return "ufw", []string{d.ufwCommand(bridge)}
	case d.managedBy("DOCKER-USER"):
		return "Docker's firewall", d.iptablesCommands("DOCKER-USER", bridge)
	case d.chain == "":
		return fmt.Sprintf("the %s policy DROP of %s", d.base.name, t.program), d.iptablesCommands(d.base.name, bridge)
	}
	return fmt.Sprintf("a rule in the %s chain %s", t.program, d.chain), d.iptablesCommands(d.base.name, bridge)
}

// managedBy reports whether the packet visits chains whose names have the prefix, and is dropped there or by policy.
func (d dropSite) managedBy(prefix string) bool {
	if d.chain != "" {
		return strings.HasPrefix(d.chain, prefix)
	}
	return slices.ContainsFunc(d.table.chains[d.base.name], func(r rule) bool { return strings.HasPrefix(r.target, prefix) })
}

func (d dropSite) ufwCommand(bridge string) string {
	command, direction := "ufw", "in"
	switch d.base.hook {
	case forward:
		command += " route"
	case output:
		direction = "out"
	}
	if strings.Contains(d.chain, "-user-") { // a deny rule of the administrator would come first
		command += " prepend"
	}
	return fmt.Sprintf("%s allow %s on %s", command, direction, quote(bridge))
}

func (d dropSite) iptablesCommands(chain, bridge string) []string {
	program := d.table.program
	if d.table.name != "filter" {
		program += " -t " + quote(d.table.name)
	}
	in, out := "-i "+quote(bridge), "-o "+quote(bridge)
	return d.acceptRules(in, out, " -m conntrack --ctstate RELATED,ESTABLISHED", func(match string) string {
		return fmt.Sprintf("%s -I %s %s -j ACCEPT", program, quote(chain), match)
	})
}

func (d dropSite) nftCommands(bridge string) []string {
	in, out := fmt.Sprintf("iifname %q", bridge), fmt.Sprintf("oifname %q", bridge)
	return d.acceptRules(in, out, " ct state established,related", func(match string) string {
		return "nft " + quote(fmt.Sprintf("insert rule %s %s %s %s accept", d.table.family, d.table.name, d.base.name, match))
	})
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

var shellWord = regexp.MustCompile(`^[\w.-]+$`)

func quote(word string) string {
	if shellWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
