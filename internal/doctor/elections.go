package doctor

import (
	"cmp"

	"incusd/internal/doctor/findings"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/state/lease"
)

func electionsOf(view *state.View) findings.Elections {
	e := findings.Elections{
		Configured: raftstore.ConfiguredElection(view), Needed: view.Cluster().Election,
		Limit: raftstore.ElectionLimit(view.FailoverTimeout()),
	}
	for timeout := lease.MinTimeout; timeout <= lease.MaxTimeout; timeout++ {
		if raftstore.ElectionLimit(timeout) >= cmp.Or(e.Configured, e.Needed) {
			e.FailoverTimeoutFor = timeout.Duration()
			break
		}
	}
	return e
}
