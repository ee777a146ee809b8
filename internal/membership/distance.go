package membership

import (
	"context"
	"slices"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// distantElection is the shortest election timeout for voters that are not on one LAN. It outlasts TCP's retransmissions.
	distantElection = 1500 * time.Millisecond
	// electionRoundTrips is the number of round trips that an election timeout must cover. It grows in steps of electionStep.
	electionRoundTrips = 4
	electionStep       = 500 * time.Millisecond
	// lowerAfter is how long all voters must have been closer before the election timeout is lowered.
	lowerAfter = 5 * time.Minute
	// relocateAfter is how long the leader's majority must have been distant before it looks for a closer voter, each time.
	relocateAfter = time.Minute
)

// distances is what the leader has measured of the other voters.
type distances struct {
	// voters counts all voters, including the leader.
	voters int
	// measured has the distances to those that answer, and farthest is the ID of the most distant one.
	measured []time.Duration
	farthest string
}

// electionFor returns the election timeout that voters at a distance need; 0 on a LAN.
func electionFor(distance time.Duration) time.Duration {
	if distance <= raftstore.LANDistance {
		return 0
	}
	return max(distantElection, (electionRoundTrips*distance + electionStep - 1).Truncate(electionStep))
}

func (d distances) longest() time.Duration {
	if len(d.measured) == 0 {
		return 0
	}
	return slices.Max(d.measured)
}

// election returns the value that the distances suggest for Cluster.Election, which is current now. A lower one needs a
// measurement of every voter, and a margin, so that a distance at a threshold does not change the timeout back and forth.
func (d distances) election(current time.Duration) time.Duration {
	if needed := electionFor(d.longest()); needed >= current {
		return needed
	}
	if len(d.measured) < d.voters-1 {
		return current
	}
	return min(current, electionFor(d.longest()*5/4))
}

// toMajority returns the distance within which a voter has a majority, given its distances to the other voters that answer. ok
// is false if too few do, or if it needs none.
func toMajority(measured []time.Duration, voters int) (distance time.Duration, ok bool) {
	others := voters / 2
	if others == 0 || len(measured) < others {
		return 0, false
	}
	return slices.Sorted(slices.Values(measured))[others-1], true
}

// isClearlyCloser compares two distances to a majority. Each handover at least halves that distance, so none is undone.
func isClearlyCloser(candidate, leader time.Duration) bool {
	return candidate <= leader/2 && leader-candidate > raftstore.LANDistance
}

// followDistances keeps Cluster.Election at what the distances between the voters need, and hands leadership to a voter that is
// clearly closer to a majority. On a LAN it proposes and sends nothing.
func (t *term) followDistances(ctx context.Context) {
	// These are the last times at which there was no reason to lower the timeout, and none to look for a closer leader.
	timeoutFit, leaderFit := time.Now(), time.Now()
	loop := controller.Loop{Watch: controller.Members, Failure: "The election timeout was not changed; retrying"}
	loop.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error {
		d, current := t.distances(), pass.View.Cluster().Election
		if d.voters > 1 || current > 0 {
			pass.RepeatAt(wait.Coalesce(time.Now(), t.set.PlanInterval))
		}
		next := d.election(current)
		if next >= current {
			timeoutFit = time.Now()
		}
		if next > current || time.Since(timeoutFit) >= lowerAfter {
			return t.recordElection(ctx, pass.View, d, next)
		}
		switch own, ok := toMajority(d.measured, d.voters); {
		case !ok || own <= raftstore.LANDistance:
			leaderFit = time.Now()
		case time.Since(leaderFit) >= relocateAfter:
			t.relocate(ctx, pass.View, own, d.voters)
			leaderFit = time.Now()
		}
		return nil
	})
}

func (t *term) distances() (d distances) {
	for _, s := range t.raft.Servers() {
		if !s.Voter {
			continue
		}
		d.voters++
		if s.ID == t.env.Store.ID() {
			continue
		}
		if distance, ok := t.raft.Distance(s.ID); ok {
			if distance >= d.longest() {
				d.farthest = s.ID
			}
			d.measured = append(d.measured, distance)
		}
	}
	return d
}

func (t *term) recordElection(ctx context.Context, view *raftstore.View, d distances, election time.Duration) error {
	if err := t.propose(ctx, state.KindClusterDistance, state.ClusterDistance{Election: election}); err != nil {
		return err
	}
	t.env.Log.Info("The distance of the farthest voter needs another election timeout", "member", memberName(view, d.farthest),
		"round_trip", d.longest(), "needed", max(election, raftstore.DefaultElection),
		"limit", raftstore.ElectionLimit(view.FailoverTimeout()))
	return nil
}

// relocate hands leadership to the voter that is closest to a majority, if that is clearly closer than own, the leader's distance.
func (t *term) relocate(ctx context.Context, view *raftstore.View, own time.Duration, voters int) {
	if rollout, ok := view.Rollout(); ok && rollout.IsActive() {
		return // its voters come and go
	}
	best, shortest := "", own
	for _, m := range t.candidates(view, t.raft.Servers()) {
		if m.Leader || m.Witness || !m.Voter || m.Role != state.RoleVoter || !m.Ready || !m.steady() {
			continue
		}
		measured, err := t.raft.VoterDistances(ctx, m.ID)
		if distance, ok := toMajority(measured, voters); err == nil && ok && distance < shortest {
			best, shortest = m.ID, distance
		}
	}
	if !isClearlyCloser(shortest, own) {
		return
	}
	log := t.env.Log.With("member", memberName(view, best))
	log.Info("Transferring leadership to a voter that is closer to a majority", "round_trip", shortest, "own_round_trip", own)
	transferCtx, cancel := context.WithTimeout(ctx, t.set.ChangeTimeout)
	defer cancel()
	if _, err := t.raft.TransferLeadership(transferCtx, best); err != nil && ctx.Err() == nil {
		log.Warn("Leadership was not transferred", "err", err)
	}
}
