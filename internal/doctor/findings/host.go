package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// maxHostAge is the age beyond which the result of a host check is not trusted.
const maxHostAge = 2 * time.Minute

// Notes returns the limitations of hosts that affect no existing instance. They are not findings: a member that only
// votes needs no LXC.
func Notes(e Evidence) []api.Finding {
	_, notes := hostFindings(e)
	_, reboots := pendingReboots(e)
	return slices.Concat(notes, reboots, uncheckedWrites(e), uncomparedStates(e))
}

// HostChecks names the checks of hosts.
const HostChecks = "hosts (LXC, ID ranges, cgroups, AppArmor, firewall)"

// hosts reports the problems of hosts that affect instances or networks.
func (d *diagnosis) hosts() {
	findings, _ := hostFindings(d.Evidence)
	d.findings = append(d.findings, findings...)
}

// hostFindings reports each problem once, with all members that have it.
func hostFindings(e Evidence) (findings, notes []api.Finding) {
	type group struct {
		api.HostProblem
		note bool
	}
	var groups []group
	members := map[group][]string{}
	for _, m := range e.Members {
		for _, p := range hostProblems(m) {
			g := group{p, !affects(m, p)}
			if g.note {
				g.Severity = api.SeverityNotice
			} else if g.Severity == api.SeverityError && !m.HasInstances && Code(p.Code) != RouteCaptured {
				g.Severity = api.SeverityWarning
			}
			if members[g] == nil {
				groups = append(groups, g)
			}
			members[g] = append(members[g], m.Name)
		}
	}
	for _, g := range groups {
		cause := fmt.Sprintf("On %s, %s", list(members[g]), g.Cause)
		f := newFinding(g.Severity, Code(g.Code), members[g], cmp.Or(g.NetworkID, g.PoolID), cause, g.Remedy)
		if g.note {
			notes = append(notes, f)
		} else {
			findings = append(findings, f)
		}
	}
	return findings, notes
}

func hostProblems(m Member) []api.HostProblem {
	if m.Report == nil || m.Report.Host == nil || m.Witness {
		return nil
	}
	host, age := m.Report.Host, milliseconds(m.Report.Host.AgeMS)
	if host.Pending || age > maxHostAge {
		return []api.HostProblem{{
			Severity: api.SeverityNotice, Code: string(HostUnchecked), Cause: "the host checks have not finished",
			Remedy: "run this command again; if this persists, check the load of the host",
		}}
	}
	problems := slices.Clone(host.Problems)
	if age > 0 {
		for i := range problems {
			problems[i].Cause += fmt.Sprintf(" (as of %s ago)", textfmt.RoughDuration(age))
		}
	}
	return problems
}

// affects reports whether a problem matters for the way in which the member is used.
func affects(m Member, problem api.HostProblem) bool {
	switch Code(problem.Code) {
	case KernelLimit: // the check has counted the containers, including those of other members
		return problem.Severity != api.SeverityNotice
	case FirewallBlocks, ACLUnenforced, NotListening, PoolCleanup, PoolDegraded, ZFSEncryption, ResticUnavailable:
		return true
	case RouteCaptured, SubnetOverlap:
		return true
	case AppArmorDisabled:
		return m.HasPrivileged
	case IDRange, AppArmorParserMissing: // with LXC installed, the host is meant to run containers
		return m.HasInstances || !slices.ContainsFunc(m.Report.Host.Problems, func(p api.HostProblem) bool {
			return Code(p.Code) == LXCUnavailable
		})
	}
	return m.HasInstances
}
