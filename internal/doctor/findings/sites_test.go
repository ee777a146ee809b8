package findings

import (
	"strings"
	"testing"
	"time"
)

// inDomains gives the members their failure domains, in order.
func (e *Evidence) inDomains(domains ...string) {
	for i, domain := range domains {
		e.Members[i].Domain = domain
	}
}

func TestSitesAndElectionTimeouts(t *testing.T) {
	const second = time.Second
	timeouts := func(e Elections) func(*Evidence) { return func(all *Evidence) { all.Elections = e } }
	lateAt := func(timeoutMS int64, heartbeatMS float64) func(*Evidence) {
		return func(e *Evidence) {
			e.member("m1").Report.Raft.ElectionTimeoutMS = timeoutMS
			e.heartbeats("m2", 1)
			e.heartbeats("m3", heartbeatMS)
		}
	}
	for name, test := range map[string]struct {
		do   func(*Evidence)
		says string // empty if there is no finding
	}{
		"two sites":            {func(e *Evidence) { e.inDomains("home", "home", "cloud") }, `"home" would stop the cluster: it has 2 of the 3`},
		"three sites":          {func(e *Evidence) { e.inDomains("a", "b", "c") }, ""},
		"one site":             {func(e *Evidence) { e.inDomains("a", "a", "a") }, ""},
		"the default domain":   {func(e *Evidence) { e.inDomains("", "", "cloud") }, ""},
		"auto within limits":   {timeouts(Elections{Needed: 2 * second, Limit: 3 * second}), ""},
		"auto is limited":      {timeouts(Elections{Needed: 2 * second, Limit: second, FailoverTimeoutFor: 16 * second}), "failover_timeout=16"},
		"the key is too long":  {timeouts(Elections{Configured: 30 * second, Limit: 3 * second}), "may freeze protected containers"},
		"the key is too short": {timeouts(Elections{Configured: second, Needed: 2 * second, Limit: 3 * second}), "unset cluster.election_timeout"},
		"the key is overridden": {func(e *Evidence) {
			e.Elections, e.member("m2").Report.Raft.ElectionTimeoutMS = Elections{Configured: second, Limit: 3 * second}, 5000
		}, "has no effect on m2"},
		"distant, not slow": {lateAt(1500, 800), ""},
		"distant and slow":  {lateAt(1500, 900), "m3 responds slowly"},
	} {
		e := healthy(3)
		test.do(e)
		switch found := Diagnose(*e); {
		case test.says == "" && len(found) == 0:
		case test.says == "" || len(found) != 1 || !strings.Contains(found[0].Cause+found[0].NextStep, test.says):
			t.Errorf("%s: %+v", name, found)
		}
	}
}
