package findings

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
)

// A Rollout is the rollout in progress, or the last one.
type Rollout struct {
	ID, Action, Status string
	// Failure is why it has paused by itself or was refused. Next is the next command for that, for a pause, or for a held format.
	Failure, Next string
	Held          bool
}

// A PlacementGroup identifies the instances that should not share a member.
type PlacementGroup struct{ Project, Name string }

// rollout reports a rollout that waits for an administrator.
func (d *diagnosis) rollout() {
	switch r := d.Rollout; {
	case r.Failure != "":
		d.addAbout(r.ID, api.SeverityWarning, RolloutStopped, nil, r.Failure, r.Next)
	case r.Status == api.RolloutPaused:
		d.addAbout(r.ID, api.SeverityNotice, RolloutStopped, nil, "An administrator has paused the rolling "+r.Action, r.Next)
	}
	if r := d.Rollout; r.Held && (r.Action != api.RolloutUpgrade || r.Status != api.RolloutRunning) {
		d.add(api.SeverityNotice, FormatHeld, nil,
			"An upgrade holds the store at its former format, so the members can be downgraded, and features of a newer format are disabled",
			"once the upgrade has ended and the new version works: incus cluster rollout finish")
	}
}

// pendingReboots returns a notice for each reason why hosts need a reboot. Hosts that no rollout can reboot get a note instead,
// because their daemon is not the packaged one, as in a demo.
func pendingReboots(e Evidence) (findings, notes []api.Finding) {
	for canReboot, list := range map[bool]*[]api.Finding{true: &findings, false: &notes} {
		members := map[string][]string{}
		for _, m := range e.Members {
			if m.Report != nil && m.Report.PendingReboot != "" && m.Report.CanReboot == canReboot {
				members[m.Report.PendingReboot] = append(members[m.Report.PendingReboot], m.Name)
			}
		}
		for _, reason := range slices.Sorted(maps.Keys(members)) {
			*list = append(*list, rebootNotice(members[reason], reason, canReboot && e.Clustered))
		}
	}
	return findings, notes
}

func rebootNotice(members []string, reason string, byRollout bool) api.Finding {
	next := "reboot the host; see docs/how-to/maintenance.md"
	if byRollout {
		next = "incus cluster reboot --if-needed"
	}
	return api.Finding{
		Severity: api.SeverityNotice, Code: string(RebootRequired), Members: members, NextStep: next,
		Cause: fmt.Sprintf("%s %s a reboot: %s", list(members), verb(members, "needs", "need"), reason),
	}
}

func (d *diagnosis) reboots() {
	findings, _ := pendingReboots(d.Evidence)
	d.findings = append(d.findings, findings...)
}

// placementGroups reports the running instances of one placement group that share a member.
func (d *diagnosis) placementGroups() {
	for _, m := range d.Members {
		groups := slices.SortedFunc(maps.Keys(m.Groups), func(a, b PlacementGroup) int {
			return slices.Compare([]string{a.Project, a.Name}, []string{b.Project, b.Name})
		})
		for _, group := range groups {
			if names := slices.Sorted(slices.Values(m.Groups[group])); len(names) > 1 {
				added := d.addAbout("", api.SeverityNotice, GroupSharesMember, []string{m.Name},
					fmt.Sprintf("%s of the placement group %q in project %q share %s, and would fail together",
						list(names), group.Name, group.Project, m.Name),
					fmt.Sprintf("if another member has none of them: incus move %s --target MEMBER --stateless --refresh%s",
						names[1], api.ProjectFlag(group.Project)))
				added.Project, added.Instance = group.Project, names[1]
			}
		}
	}
}
