package findings

import (
	"fmt"
	"slices"

	"incusd/api"
)

// writes reports the members through which no change could be committed, whether or not another check has found the cause.
// It omits those of which a finding says so already, such as that of a lost quorum.
func (d *diagnosis) writes() {
	var failed []Member
	worked := 0
	for _, m := range d.Members {
		switch {
		case m.Write == nil:
		case m.Write.Committed:
			worked++
		case !d.hasError(m.Name, Partition, Fenced, Copied, SplitBrain):
			failed = append(failed, m)
		}
	}
	if len(failed) == 0 || !d.hasQuorum() {
		return
	}
	first := failed[0]
	detail := first.Write.Detail
	if slices.ContainsFunc(failed, func(m Member) bool { return m.Write.Detail != detail }) {
		detail = "on " + first.Name + ": " + detail
	}
	d.add(api.SeverityError, WriteFailed, names(failed),
		fmt.Sprintf("A test change could not be committed through %s (%s)", list(names(failed)), detail), d.writeStep(failed, worked))
}

// writeStep returns the next step if the changes of some members have failed, and those of so many others have worked.
func (d *diagnosis) writeStep(failed []Member, worked int) string {
	leader, hasLeader := d.leader()
	switch {
	case slices.ContainsFunc(d.findings, func(f api.Finding) bool { return f.Severity == api.SeverityError }):
		return "fix the errors above, and run this command again"
	case failed[0].Write.Reason == api.Conflict, failed[0].Write.Reason == api.ShuttingDown, failed[0].Write.Reason == api.Unavailable:
		return "run this command again when the restore, start or shutdown has finished"
	case d.electionTimeoutStep() != "":
		return d.electionTimeoutStep()
	case worked == 0 && hasLeader && len(d.Members) > 1:
		return fmt.Sprintf("no cause was found; check the log of the leader %s (journalctl -u incus) and the disks of the voters; "+
			"if the problem persists, restart incusd on %s, which does not stop its containers", leader.Name, leader.Name)
	}
	return fmt.Sprintf("no cause was found; check the log (journalctl -u incus) and the disk of %s; "+
		"if the problem persists, restart incusd there, which does not stop its containers", list(names(failed)))
}

// hasError reports whether an error with one of the codes names the member.
func (d *diagnosis) hasError(name string, codes ...Code) bool {
	return slices.ContainsFunc(d.findings, func(f api.Finding) bool {
		return f.Severity == api.SeverityError && slices.Contains(codes, Code(f.Code)) && slices.Contains(f.Members, name)
	})
}

// uncheckedWrites returns a note about the running members whose writes were not tried, although those of others were.
func uncheckedWrites(e Evidence) []api.Finding {
	if !slices.ContainsFunc(e.Members, func(m Member) bool { return m.Write != nil }) {
		return nil
	}
	d := newDiagnosis(e)
	var slow []string
	for _, m := range e.Members {
		if m.Report == nil && onlySlow(m, m.Problem) { // any other missing report is a finding
			slow = append(slow, m.Name)
		}
	}
	if len(slow) > 0 {
		d.add(api.SeverityNotice, WriteUnchecked, slow,
			fmt.Sprintf("No test change was made through %s, which did not report in time", list(slow)),
			fmt.Sprintf("run on %s: incus cluster doctor", list(slow)))
	}
	return d.findings
}
