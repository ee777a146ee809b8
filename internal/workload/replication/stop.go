package replication

import "incusd/internal/state"

// followStop makes a round due when an instance's container has stopped. Its last writes would otherwise wait for the rest of
// the interval. The caller holds jobsMu.
func (c *scheduler) followStop(view *state.View, r *state.Replication) {
	j := c.jobs[job{"round", r.Instance}]
	if j == nil {
		return // a new job is due anyway
	}
	i, _ := view.Instance(r.Instance)
	running := i.Config[state.PowerKey] == state.PowerRunning
	if j.containerRan && !running {
		j.version = nil // also if a round is in progress, which has captured the volumes earlier
	}
	j.containerRan = running
}
