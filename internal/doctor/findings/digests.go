package findings

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Comparable returns the members whose state can be compared without waiting, because they have just committed a change. It returns
// none unless they are By and at least one other.
func Comparable(e Evidence) []Member {
	current := collect.Filter(e.Members, wrote)
	if len(current) < 2 || !slices.Contains(names(current), e.By) {
		return nil
	}
	return current
}

// digestsByBuild returns the members that have given a digest. Builds may encode equal records differently, so each is compared alone.
func (e Evidence) digestsByBuild() map[string][]Member {
	byBuild := map[string][]Member{}
	for _, m := range e.Members {
		if m.Digest != nil {
			byBuild[m.Report.Build] = append(byBuild[m.Report.Build], m)
		}
	}
	return byBuild
}

// states reports the members whose state differs. The leader or By may be the wrong one, so only a majority decides. A member that
// may have the same build, but gave no digest, counts against the majority.
func (d *diagnosis) states() {
	byBuild := d.digestsByBuild()
	for _, build := range slices.Sorted(maps.Keys(byBuild)) {
		compared := byBuild[build]
		tables := differingTables(compared...)
		if len(tables) == 0 {
			continue
		}
		equalTo := func(m Member) []Member {
			return collect.Filter(compared, func(o Member) bool { return maps.Equal(o.Digest, m.Digest) })
		}
		electorate := collect.Filter(d.Members, func(m Member) bool { return m.Report == nil || m.Report.Build == build })
		typical, hasMajority := collect.Find(compared, func(m Member) bool { return len(equalTo(m)) > len(electorate)/2 })
		if !hasMajority {
			d.add(api.SeverityError, StateDiffers, names(compared),
				fmt.Sprintf("The cluster state differs among %s at the same log index (tables: %s), and no majority shows which is right",
					list(names(compared)), list(tables)),
				`if a member was not compared, fix that and run this command again; otherwise choose the state to keep, and rejoin `+
					`the other members with "incus cluster replace"; see "Repair a member whose state differs" in docs/how-to/rejoin.md`)
			continue
		}
		majority := equalTo(typical)
		for _, m := range compared {
			if tables := differingTables(typical, m); len(tables) > 0 {
				d.add(api.SeverityError, StateDiffers, []string{m.Name},
					fmt.Sprintf("The cluster state of %s differs from that of %s at the same log index (tables: %s)",
						m.Name, list(names(majority)), list(tables)), d.repairStep(m, majority))
			}
		}
	}
}

// differingTables returns the tables in which any of the members differs from the first.
func differingTables(members ...Member) []string {
	first := members[0].Digest
	return collect.Filter(slices.Sorted(maps.Keys(first)), func(table string) bool {
		return slices.ContainsFunc(members, func(m Member) bool { return m.Digest[table] != first[table] })
	})
}

// repairStep returns the procedure that gives m the state of the majority. A server that joins gets the state of the leader.
func (d *diagnosis) repairStep(m Member, majority []Member) string {
	step := fmt.Sprintf("move the protected containers off %s; there, stop incusd, move /var/lib/incus/database aside, and start incusd; then %s",
		m.Name, rejoinStep(m.Name))
	leader, _ := d.leader()
	voter, ok := collect.Find(majority, func(o Member) bool { return o.Voter })
	if ok && !slices.Contains(names(majority), leader.Name) {
		return fmt.Sprintf(`run "incus admin cluster transfer-leader %s"; %s`, voter.Name, step)
	}
	return step
}

// uncomparedStates returns a note about the comparable members whose state was compared with no other.
func uncomparedStates(e Evidence) []api.Finding {
	d, byBuild := newDiagnosis(e), e.digestsByBuild()
	left := names(collect.Filter(Comparable(e), func(m Member) bool { return m.Digest == nil || len(byBuild[m.Report.Build]) < 2 }))
	if len(left) > 0 {
		d.add(api.SeverityNotice, StateUnchecked, left,
			fmt.Sprintf("The cluster state of %s was not compared: that takes two members of one version, from 0.6.0 on, that answer in time",
				list(left)), "finish any upgrade, and run this command again")
	}
	return d.findings
}
