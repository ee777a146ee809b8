package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"incusd/api"
)

// links reports the broken links between members that run.
func (d *diagnosis) links() {
	broken := d.brokenLinks()
	for _, g := range d.groups(broken) {
		d.linkFinding(g)
	}
}

// brokenLinks returns the links that failed although both members run, in the order of the members.
func (d *diagnosis) brokenLinks() []link {
	var out []link
	for _, to := range d.Members {
		if to.Fenced || to.selfFenced() || !d.alive(to) {
			continue // unresponsive and transitions report it
		}
		for _, from := range d.from(to, func(p api.PeerReach) bool { return !p.Reached }) {
			switch source, _ := d.member(from); {
			case source.Fenced, source.selfFenced():
			case to.Problem == api.ReachRejected && from == d.By: // unresponsive reports it
			default:
				out = append(out, link{from, to.Name})
			}
		}
	}
	return out
}

// A linkGroup has the members that meet the same problem when they connect to one member.
type linkGroup struct {
	to      string
	from    []string
	problem string
	// both is true if the other direction is broken, too.
	both bool
}

// groups combines links to the same member. If a link is broken in both directions, it keeps only one of them: the
// one to the member with more broken links, which is more probably the cause.
func (d *diagnosis) groups(broken []link) []linkGroup {
	degree := make(map[string]int)
	for _, l := range broken {
		degree[l.to]++
		degree[l.from]++
	}
	var out []linkGroup
	for _, l := range broken {
		both := slices.Contains(broken, link{l.to, l.from})
		if both && cmp.Or(cmp.Compare(degree[l.from], degree[l.to]), strings.Compare(l.to, l.from)) > 0 {
			continue // the other direction stands for both
		}
		problem := d.probes[l].Problem
		i := slices.IndexFunc(out, func(g linkGroup) bool { return g.to == l.to && g.both == both && g.problem == problem })
		if i < 0 {
			out = append(out, linkGroup{to: l.to, problem: problem, both: both})
			i = len(out) - 1
		}
		out[i].from = append(out[i].from, l.from)
	}
	return out
}

// problemTexts describes each problem as seen by the member that tries to connect.
var problemTexts = map[string]string{
	api.ReachRefused: "connection refused", api.ReachTimeout: "connection timed out", api.ReachSilent: "connection accepted, but no response",
	api.ReachFailed: "connection failed",
}

func (d *diagnosis) linkFinding(g linkGroup) {
	to, _ := d.member(g.to)
	all := append([]string{g.to}, g.from...)
	probe := d.probes[link{g.from[0], g.to}]
	host, port := splitAddress(to.Address)
	from, _ := d.member(g.from[0])
	meshStep := d.meshConnectStep(from, to)
	switch {
	case g.problem == api.ReachWrongServer:
		d.wrongServer(to, probe.Detail)
	case g.problem == api.ReachRejected:
		d.refuses(to, g.from, probe.Detail)
	case probe.Hint != "":
		code := OneWay
		if g.both {
			code = LinkBroken
		}
		d.add(d.linkSeverity(g), code, all,
			fmt.Sprintf("%s %s not reach %s at %s: %s", list(g.from), verb(g.from, "does", "do"), g.to, to.Address, probe.Detail),
			probe.Hint)
	case g.both:
		d.add(d.linkSeverity(g), LinkBroken, all,
			fmt.Sprintf("%s and %s cannot reach each other (%s), although they are running", g.to, list(g.from), problemTexts[g.problem]),
			cmp.Or(meshStep, fmt.Sprintf("fix the network or the firewalls between %s and %s", g.to, list(g.from))))
	default:
		d.add(d.linkSeverity(g), OneWay, all,
			fmt.Sprintf("%s %s not reach %s at %s (%s), although %s is running%s", list(g.from), verb(g.from, "does", "do"), g.to, to.Address,
				problemTexts[g.problem], g.to, d.reverseDirection(g)),
			cmp.Or(meshStep, fmt.Sprintf("on %s, try: nc -vz %s %s; then check the firewalls and routes of %s", g.from[0], host, port, g.to)))
	}
}

// splitAddress returns host and port as nc takes them.
func splitAddress(address string) (host, port string) {
	host, port, _ = strings.CutLast(address, ":")
	return strings.Trim(host, "[]"), port
}

// reverseDirection says what is known about the other direction.
func (d *diagnosis) reverseDirection(g linkGroup) string {
	for _, from := range g.from {
		if !d.probes[link{g.to, from}].Reached {
			return ""
		}
	}
	return " and reaches " + list(g.from)
}

// linkSeverity returns how serious a broken link is. The cluster depends on the links between voters and on those of
// the leader.
func (d *diagnosis) linkSeverity(g linkGroup) string {
	to, _ := d.member(g.to)
	for _, name := range g.from {
		from, _ := d.member(name)
		if to.Voter && from.Voter || leads(to) || leads(from) {
			return api.SeverityError
		}
	}
	return api.SeverityWarning
}
