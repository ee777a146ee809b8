package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// leads reports whether a member says that it leads.
func leads(m Member) bool {
	return m.Report != nil && m.Report.Raft != nil && m.Report.Raft.State == "leader"
}

// noLeaderFor returns for how long a member that answered has had no leader; 0 if it follows one.
func noLeaderFor(m Member) time.Duration {
	if m.Report.Raft.Leader != "" {
		return 0
	}
	return time.Duration(m.Report.Raft.NoLeaderMS) * time.Millisecond
}

// leader returns the member that leads. If several members say that they lead, it is the one with the latest term.
func (d *diagnosis) leader() (Member, bool) {
	var found Member
	for _, m := range d.followers() {
		if leads(m) && (found.Report == nil || m.Report.Raft.Term > found.Report.Raft.Term) {
			found = m
		}
	}
	return found, found.Report != nil
}

// hasQuorum reports whether the cluster can make changes. That is so if By has reached a leader, if a test change was
// committed, or if a majority of the voters follows a member that leads.
func (d *diagnosis) hasQuorum() bool {
	if !d.Stale || slices.ContainsFunc(d.Members, wrote) {
		return true
	}
	leader, ok := d.leader()
	if !ok {
		return false
	}
	follow := 0
	for _, m := range d.followers() {
		if m.Voter && m.Report.Raft.Leader == leader.Name {
			follow++
		}
	}
	return follow > len(d.allVoters())/2
}

// MayCommit reports whether a change could succeed: the cluster has a quorum, or enough voters answer to elect a leader.
func MayCommit(e Evidence) bool {
	d := &diagnosis{Evidence: e}
	voters := d.electorate()
	answer := slices.DeleteFunc(slices.Clone(voters), isAbsent)
	return e.Exclusion == "" && (d.hasQuorum() || len(answer) > len(voters)/2)
}

// isAbsent reports whether a member cannot take part in an election.
func isAbsent(m Member) bool { return m.Report == nil || m.selfFenced() }

// wrote reports whether this cluster has committed a member's test change. That outweighs the member's report, which is older,
// and may have been made during an election.
func wrote(m Member) bool { return m.Write != nil && m.Write.Committed && !m.Fenced && !m.SplitBrain }

// electorate returns the voters that the next leader needs. They are those of the longest log among the members that answer,
// because the votes may have moved on while By was stopped, as in a shutdown of one member after the other.
func (d *diagnosis) electorate() []Member {
	var longest *api.MemberReport
	for _, m := range d.followers() {
		if !m.Fenced && !m.selfFenced() && (longest == nil || m.Report.Raft.LastIndex > longest.Raft.LastIndex) {
			longest = m.Report
		}
	}
	if longest == nil || len(longest.Voters) == 0 {
		return d.allVoters()
	}
	voters := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !slices.Contains(longest.Voters, m.Name) })
	for _, name := range longest.Voters {
		if _, known := d.member(name); !known { // it has joined while By was stopped
			voters = append(voters, Member{Name: name})
		}
	}
	return voters
}

func (d *diagnosis) quorum() {
	if d.hasQuorum() {
		return
	}
	voters := d.electorate()
	answer := slices.DeleteFunc(slices.Clone(voters), isAbsent)
	missing := slices.DeleteFunc(slices.Clone(voters), func(m Member) bool { return !isAbsent(m) })
	need := len(voters)/2 + 1
	if len(answer) >= need {
		d.noLeader(answer, missing)
		return
	}
	parts := []string{fmt.Sprintf("The cluster has no quorum, so nothing can be changed%s: of %s (%s) %s %s, and %d %s needed",
		d.lostSince(), textfmt.Count(len(voters), "voter"), list(names(voters)), list(names(answer)),
		verb(answer, "answers", "answer"), need, verb(make([]int, need), "is", "are"))}
	for _, m := range missing {
		if m.Offline && !m.Since.IsZero() {
			parts = append(parts, fmt.Sprintf("%s has been offline %s", m.Name, d.since(m.Since)))
		}
	}
	// A member that a recovery has fenced answers, but never votes here again.
	startable := slices.DeleteFunc(slices.Clone(missing), func(m Member) bool { return m.selfFenced() && !m.copied() })
	start := list(names(startable))
	if more := need - len(answer); more < len(startable) {
		start = fmt.Sprintf("%d of %s", more, start)
	}
	next := fmt.Sprintf("start incusd on %s", start)
	if slices.ContainsFunc(startable, d.mayBeLost) {
		next += "; if their disks are permanently lost, see docs/how-to/quorum-loss.md; " +
			"if the cluster was restored elsewhere, see docs/how-to/rejoin.md"
	}
	if d.mayHaveMissedRenewal() {
		next += fmt.Sprintf(". If the other members were replaced while %s was offline, %s", d.By, rejoinStep(d.By))
	}
	if by, ok := d.member(d.By); ok && d.addressWrong(by) {
		next = fmt.Sprintf("fix the address of %s first, see below; "+
			"if all members have new addresses, stop all daemons, and set the new list on each with incus admin cluster edit, "+
			"see docs/how-to/quorum-loss.md", d.By)
		if d.mayHaveMissedRenewal() {
			next += fmt.Sprintf(". If the other members were replaced while %s was offline, the join sets its address: %s", d.By, rejoinStep(d.By))
		}
	}
	if by, ok := d.member(d.By); ok && hasCapturedRoute(by) {
		next = fmt.Sprintf("restore the routes of %s first, see %s below", d.By, RouteCaptured)
	}
	if slices.ContainsFunc(missing, func(m Member) bool { return d.isNarrow(d.By, m.Name) }) {
		next = fmt.Sprintf("fix the MTU first, see %s below", LinkMTU)
	}
	if len(answer)+len(startable) < need {
		out := slices.DeleteFunc(slices.Clone(missing), func(m Member) bool { return !m.selfFenced() })
		next = fmt.Sprintf("%s can no longer vote in this cluster: recover it on a member that is not fenced; "+
			"see docs/how-to/quorum-loss.md", list(names(out)))
	}
	d.add(api.SeverityError, NoQuorum, names(missing), strings.Join(parts, "; "), next)
}

// hasCapturedRoute reports whether a bridge of a member takes its traffic to another member or a gateway.
func hasCapturedRoute(m Member) bool {
	return slices.ContainsFunc(hostProblems(m), func(p api.HostProblem) bool { return Code(p.Code) == RouteCaptured })
}

// mayBeLost reports whether the disk of a member may be lost. If its host refuses connections, or accepts them and
// then hangs, the host runs, and only its daemon is missing.
func (d *diagnosis) mayBeLost(m Member) bool {
	kind, _ := d.mostSpecificProblem(m)
	return m.Report == nil && kind != api.ReachRefused && kind != api.ReachSilent
}

// lostSince says since when By has had no leader.
func (d *diagnosis) lostSince() string {
	m, ok := d.member(d.By)
	if !ok || m.Report == nil || m.Report.Raft == nil || m.Report.Raft.NoLeaderMS == 0 {
		return ""
	}
	return " " + d.since(d.Now.Add(-noLeaderFor(m)))
}

// noLeader adds the finding that enough voters answer, but none of them leads. missing has the other voters.
func (d *diagnosis) noLeader(answer, missing []Member) {
	next := "an election may be in progress, so retry in a few seconds; if the problem persists, "
	if step := d.electionTimeoutStep(); step != "" {
		next = step + "; if the problem persists, "
	}
	stopped := slices.DeleteFunc(slices.Clone(missing), d.alive)
	if len(stopped) > 0 { // its log may be longer than all others
		next += fmt.Sprintf("start incusd on %s, ", list(names(stopped)))
	}
	next += "fix the broken links and check the voters' logs"
	d.add(api.SeverityError, NoQuorum, names(answer),
		fmt.Sprintf("The cluster has no leader%s, although enough voters respond (%s): nothing can be changed", d.lostSince(),
			list(names(answer))), next)
}

// leaders reports the members that follow another leader than the rest, or no leader.
func (d *diagnosis) leaders() {
	leader, ok := d.leader()
	if !ok {
		return
	}
	rest := make(map[string][]string)
	var order, follow []string
	for _, m := range d.followers() {
		switch {
		case m.Report.Raft.Leader == leader.Name:
			follow = append(follow, m.Name)
		case m.Fenced, m.selfFenced(), wrote(m), m.Report.Raft.Leader == "" && noLeaderFor(m) < m.scaled(electionTime):
		default:
			if rest[m.Report.Raft.Leader] == nil {
				order = append(order, m.Report.Raft.Leader)
			}
			rest[m.Report.Raft.Leader] = append(rest[m.Report.Raft.Leader], m.Name)
		}
	}
	for _, other := range order {
		apart := rest[other]
		followed := cmp.Or(other, "no leader")
		d.add(api.SeverityError, Partition, apart,
			fmt.Sprintf("%s %s %s, while %s %s %s: the state that %s %s may be stale", list(apart), verb(apart, "follows", "follow"), followed,
				list(follow), verb(follow, "follows", "follow"), leader.Name, list(apart), verb(apart, "shows", "show")),
			fmt.Sprintf("fix the network between %s and %s; see the findings about broken links", list(apart), leader.Name))
	}
}

func (d *diagnosis) lag() {
	var newest uint64
	if leader, ok := d.leader(); ok {
		newest = leader.Report.Raft.CommitIndex
	}
	for _, m := range d.followers() {
		newest = max(newest, m.Report.Raft.CommitIndex)
	}
	for _, m := range d.followers() {
		if applied := m.Report.Raft.AppliedIndex; newest > applied && newest-applied > lagEntries {
			d.add(api.SeverityWarning, Lag, []string{m.Name},
				fmt.Sprintf("%s is %d entries behind the others", m.Name, newest-applied),
				fmt.Sprintf("retry in a minute: if the number decreases, it is catching up; otherwise check the disk, network and log of %s", m.Name))
		}
	}
}

// voters checks whether the cluster has as many voters as it should, and whether it survives one more failure.
func (d *diagnosis) voters() {
	if !d.hasQuorum() {
		return
	}
	voters := d.allVoters()
	online := slices.DeleteFunc(slices.Clone(voters), func(m Member) bool { return !d.alive(m) })
	if len(online) < d.TargetVoters {
		d.add(api.SeverityWarning, TooFewVoters, names(voters),
			fmt.Sprintf("The target is %d voters, and %d %s online (%s)", d.TargetVoters, len(online), verb(online, "is", "are"),
				list(names(online))),
			"start the offline members; an eligible member is promoted automatically, and incus cluster list shows the voters")
	}
	if len(voters) == 0 || len(online)-1 >= len(voters)/2+1 {
		return
	}
	members := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return m.Fenced })
	switch need := len(voters)/2 + 1; {
	case len(members) == 1:
		d.add(api.SeverityNotice, NoFaultTolerance, names(voters),
			fmt.Sprintf("The cluster has one member: if %s stops, the cluster is unavailable", voters[0].Name),
			"add two more: incus cluster add NAME")
	case len(members) == 2:
		next := "add a third member: incus cluster add NAME; a small machine without LXC can be a witness: incus cluster add NAME --witness"
		if members[0].Witness || members[1].Witness {
			next = "add a second server: incus cluster add NAME"
		}
		d.add(api.SeverityNotice, NoFaultTolerance, names(voters),
			fmt.Sprintf("Only one of the two members is a voter: if %s fails, nothing can be changed until it is back", list(names(voters))),
			next)
	default:
		next := "start the offline members before you stop or restart another one"
		if !slices.ContainsFunc(members, func(m Member) bool { return !d.alive(m) }) {
			next = "add voters; incus cluster role explain shows why a member is not one"
		}
		d.add(api.SeverityWarning, NoFaultTolerance, names(online),
			fmt.Sprintf("One more failure stops the cluster: %d of %s %s online, and %d %s needed",
				len(online), textfmt.Count(len(voters), "voter"),
				verb(online, "is", "are"), need, verb(make([]int, need), "is", "are")),
			next)
	}
}
