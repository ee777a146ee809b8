package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"incusd/api"
)

// electionTimeoutStep returns the next step if the round trips between the voters leave a leader too little of its lease, which
// lasts one election timeout; "" if they do not. It takes the lowest measurement, because one lost packet inflates the others.
func (d *diagnosis) electionTimeoutStep() string {
	var reports []*api.MemberReport
	for _, m := range d.followers() {
		if m.Voter && m.Report.RoundTripMS != nil && m.Report.Raft.ElectionTimeoutMS > 0 {
			reports = append(reports, m.Report)
		}
	}
	if len(reports) == 0 {
		return ""
	}
	nearest := slices.MinFunc(reports, func(a, b *api.MemberReport) int { return cmp.Compare(*a.RoundTripMS, *b.RoundTripMS) })
	roundTrip, timeout := rounded(*nearest.RoundTripMS), time.Duration(nearest.Raft.ElectionTimeoutMS)*time.Millisecond
	if roundTrip < timeout*2/3 { // the leader may wait for almost a third of its lease before it sends a heartbeat
		return ""
	}
	enough := (3 * roundTrip).Truncate(time.Second) + time.Second
	cause := fmt.Sprintf("round trips between members reach %s, and the election timeout is %s: ", roundTrip, timeout)
	variable := fmt.Sprintf("set INCUS_ELECTION_TIMEOUT=%d in the environment of incusd on all members, and restart them", enough.Milliseconds())
	if _, leads := d.leader(); !leads {
		return cause + variable
	}
	return cause + fmt.Sprintf("incus config set cluster.election_timeout=%d; if that fails or has no effect, ", enough.Milliseconds()) + variable
}

// scaled returns a threshold that holds at the default election timeout, in proportion to a member's longer timeout.
func (m Member) scaled(threshold time.Duration) time.Duration {
	if m.Report == nil || m.Report.Raft == nil {
		return threshold
	}
	factor := max(float64(m.Report.Raft.ElectionTimeoutMS)/float64(defaultElection.Milliseconds()), 1)
	return time.Duration(float64(threshold) * factor).Round(time.Millisecond)
}

// hasFastLinkWithout reports whether two voters other than the named one have a fast link. Otherwise no other leader would get
// its responses sooner.
func (d *diagnosis) hasFastLinkWithout(name string) bool {
	for l, probe := range d.probes {
		from, _ := d.member(l.from)
		to, _ := d.member(l.to)
		isFast := probe.Reached && milliseconds(probe.TookMS) < 2*slowHeartbeat // a probe takes at least two round trips
		if isFast && from.Voter && to.Voter && l.from != name && l.to != name {
			return true
		}
	}
	return false
}
