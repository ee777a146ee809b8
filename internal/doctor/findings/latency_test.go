package findings

import (
	"strings"
	"testing"
	"time"
)

// distant gives all links a round trip of so many milliseconds, and all members the default election timeout.
func (e *Evidence) distant(roundTrip float64) {
	for _, m := range e.Members {
		m.Report.RoundTripMS, m.Report.Raft.ElectionTimeoutMS = &roundTrip, 350
		m.Report.Pauses.Count = minPauses
		for i := range m.Report.Peers {
			m.Report.Peers[i].TookMS = 3 * roundTrip
		}
	}
}

func TestAdviceOnSlowLinks(t *testing.T) {
	lateHeartbeats := func(e *Evidence) { e.distant(300); e.heartbeats("m2", 300); e.heartbeats("m3", 300) }
	for name, test := range map[string]struct {
		do          func(*Evidence)
		says, omits string
	}{
		"no leader": {
			func(e *Evidence) { e.distant(500); e.leaderless(time.Minute) },
			"500ms, and the election timeout is 350ms: set INCUS_ELECTION_TIMEOUT=2000", "retry",
		},
		"no leader on a fast network": {func(e *Evidence) { e.distant(20); e.leaderless(time.Minute) }, "retry", "INCUS_ELECTION_TIMEOUT"},
		"no leader after one slow measurement": {
			func(e *Evidence) {
				e.distant(20)
				e.member("m2").Report.RoundTripMS = new(1000.0)
				e.leaderless(time.Minute)
			},
			"retry", "INCUS_ELECTION_TIMEOUT",
		},
		"a leader that does not last": {
			func(e *Evidence) { e.distant(400); e.wrote("m1", "m2", "m3") }, "INCUS_ELECTION_TIMEOUT=2000", "no cause was found",
		},
		"all links are slow": {lateHeartbeats, "INCUS_ELECTION_TIMEOUT=1000", "transfer"},
		"only the leader's links are slow": {
			func(e *Evidence) { lateHeartbeats(e); e.probe("m2", "m3").TookMS = 5 }, "transfer-leader", "INCUS_ELECTION_TIMEOUT",
		},
	} {
		e := healthy(3)
		test.do(e)
		found := Diagnose(*e)
		if len(found) != 1 || !strings.Contains(found[0].NextStep, test.says) || strings.Contains(found[0].NextStep, test.omits) {
			t.Errorf("%s: %+v", name, found)
		}
	}
}
