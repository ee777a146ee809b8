package findings

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Elections has what the cluster state says about the election timeout.
type Elections struct {
	// Configured is the value of cluster.election_timeout; 0 for auto.
	Configured time.Duration
	// Needed is what the distances between the voters need; 0 on a LAN.
	Needed time.Duration
	// Limit is the longest timeout that cluster.failover_timeout allows.
	Limit time.Duration
	// FailoverTimeoutFor is the shortest cluster.failover_timeout that allows Configured, or else Needed; 0 if none does.
	FailoverTimeoutFor time.Duration
}

// sites reports the failure domain whose loss would lose the quorum. A domain that has all members is no finding, and neither is
// a sole voter, which voters reports.
func (d *diagnosis) sites() {
	voters, byDomain := d.allVoters(), map[string][]Member{}
	for _, m := range voters {
		byDomain[m.Domain] = append(byDomain[m.Domain], m)
	}
	delete(byDomain, "")
	for _, domain := range slices.Sorted(maps.Keys(byDomain)) {
		lost := byDomain[domain]
		hasOutsider := slices.ContainsFunc(d.Members, func(m Member) bool { return m.Domain != domain && !m.Fenced })
		if len(voters) < 3 || len(voters)-len(lost) > len(voters)/2 || !hasOutsider {
			continue
		}
		d.add(api.SeverityNotice, SiteHasQuorum, names(lost),
			fmt.Sprintf("The loss of the failure domain %q would stop the cluster: it has %d of the %d voters (%s)",
				domain, len(lost), len(voters), list(names(lost))),
			"to survive that, place the voters in three failure domains, none of which has half of them; one can be a witness")
	}
}

// elections reports an election timeout that does not fit the failover timeout or the distances.
func (d *diagnosis) elections() {
	e := d.Elections
	longer := fmt.Sprintf("incus config set cluster.failover_timeout=%.0f", e.FailoverTimeoutFor.Seconds())
	const automatic = "incus config unset cluster.election_timeout"
	overriding := collect.Filter(d.reported(), func(m Member) bool {
		return m.Voter && m.Report.Raft != nil && m.Report.Raft.ElectionTimeoutMS > 0 &&
			m.Report.Raft.ElectionTimeoutMS != e.Configured.Milliseconds()
	})
	switch {
	case e.Configured > e.Limit:
		next := automatic
		if e.FailoverTimeoutFor > 0 {
			next = longer + ", or " + automatic
		}
		d.add(api.SeverityWarning, ElectionTimeout, nil,
			fmt.Sprintf("cluster.election_timeout is %s, and cluster.failover_timeout allows %s: an election may freeze protected containers",
				e.Configured, e.Limit), next)
	case e.Configured > 0 && len(overriding) > 0:
		d.add(api.SeverityNotice, ElectionTimeout, names(overriding),
			fmt.Sprintf("cluster.election_timeout is %s, and has no effect on %s", e.Configured, list(names(overriding))),
			"remove INCUS_ELECTION_TIMEOUT from the environment of incusd there, and restart it")
	case e.Configured > 0 && e.Configured < e.Needed:
		d.add(api.SeverityNotice, ElectionTimeout, nil,
			fmt.Sprintf("The distance between the voters needs an election timeout of %s, and cluster.election_timeout is %s",
				e.Needed, e.Configured), automatic)
	case e.Configured == 0 && e.Needed > e.Limit:
		d.add(api.SeverityWarning, ElectionTimeout, nil,
			fmt.Sprintf("The distance between the voters needs an election timeout of %s, and cluster.failover_timeout allows %s: "+
				"lost packets may cause elections", e.Needed, e.Limit), longer)
	}
}
