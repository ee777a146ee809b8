package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A ReplicaRound is a consistent state of an instance's volumes.
type ReplicaRound struct {
	// Number is that of the checkpoints.
	Number uint64 `json:"number"`
	// CapturedAt is a time, by the holder's clock, before which all writes are in the round.
	CapturedAt time.Time       `json:"captured_at"`
	Content    *ReplicaContent `json:"content,omitempty"`
	// Obstacle is why the holder could not have started the container at that time. Only automatic failover asks.
	// From command version 4 on, Replication.Obstacles replaces it.
	Obstacle string `json:"obstacle,omitempty"`
	// Memory is what the container used, in bytes, without the page cache. Command version 4 introduced it.
	Memory int64 `json:"memory,omitempty"`
}

// A ReplicaContent describes the data of a round, with the settings that belong to them.
type ReplicaContent struct {
	// Image is the instance's, and Config has its keys that describe the root volume.
	Image  string            `json:"image,omitempty"`
	Config map[string]string `json:"config,omitempty"`
	// Program has the keys of an application container that ProgramChanges needs. Command version 4 introduced it.
	Program map[string]string `json:"program,omitempty"`
	// Volumes has the root volume first.
	Volumes []ReplicaVolume `json:"volumes"`
}

// A ReplicaVolume is a volume in a round.
type ReplicaVolume struct {
	Parent string `json:"parent"`
	Pool   string `json:"pool"`
	// Devices are the disk devices that mount a custom volume, by name.
	Devices map[string]map[string]string `json:"devices,omitempty"`
	// Snapshots has the IDs of the parent's snapshots, oldest first. They have the same IDs on the holder.
	Snapshots []string `json:"snapshots,omitempty"`
}

func hasVolume(volumes []ReplicaVolume, parent string) bool {
	return slices.ContainsFunc(volumes, func(v ReplicaVolume) bool { return v.Parent == parent })
}

// Equal reports whether two descriptions are the same.
func (c *ReplicaContent) Equal(other *ReplicaContent) bool { return hashOf(c) == hashOf(other) }

const KindReplicaReport = "replica.report"

var replicationRoundCommands = []command{declare(KindReplicaReport, applyReplicaReport, requireAdmin)}

// ReplicaReport is the body of "replica.report": the results of a member's rounds. Outdated results are ignored.
type ReplicaReport struct {
	Results []RoundResult `json:"results"`
}

func (b *ReplicaReport) requires() Feature {
	isInterim := func(r RoundResult) bool { return r.Interim }
	return requiredIf(slices.ContainsFunc(b.Results, isInterim), FeatureInterimRounds)
}

// A RoundResult is either a round that is on the holder's disks, or a failure.
type RoundResult struct {
	Instance string `json:"instance"`
	// Epoch and Rounds are those of the row before the round. A delayed result therefore cannot name deleted checkpoints.
	Epoch  uint64 `json:"epoch"`
	Rounds uint64 `json:"rounds,omitempty"`
	// Round has no Content if that is the same as in the last round.
	Round   *ReplicaRound `json:"round,omitempty"`
	Failure string        `json:"failure,omitempty"`
	// Interim says that Round is on the holder although there is a next holder. Command version 6 introduced it.
	Interim bool `json:"interim,omitempty"`
}

func applyReplicaReport(tx *transaction, b *ReplicaReport) (any, error) {
	for _, result := range b.Results {
		r, ok := replicationTable.get(tx.Txn, primary, result.Instance)
		if !ok || r.Epoch != result.Epoch || r.Rounds != result.Rounds {
			continue
		}
		next := *r
		if result.Interim { // the failure is that of the next holder
			r = r.Interim()
		} else {
			next.Failure = TruncateReason(result.Failure)
		}
		if result.Round != nil {
			round := tx.acceptedRound(r, *result.Round)
			if round == nil {
				continue
			}
			if r.Review.Open { // the round has replaced the earlier checkpoints
				tx.completeReview(&next, r.Receiver())
			}
			next.Recovered, next.Protection.Suspended = false, ""
			if r.NextHolder != "" {
				tx.replaceHolder(&next, r.NextHolder)
			}
			next.Last = round
			next.Rounds++
			if result.Round.Content != nil { // a detached volume may have left the replica
				tx.replicated = append(tx.replicated, r.Instance)
			}
		}
		replicationTable.put(tx, &next)
	}
	return nil, nil
}

// acceptedRound returns a round with its content, or nil if part of it may be deleted or damaged.
func (tx *readTx) acceptedRound(r *Replication, round ReplicaRound) *ReplicaRound {
	if round.Content == nil && r.Last != nil {
		round.Content = r.Last.Content
	}
	c := round.Content
	switch {
	case tx.cmd.Origin != "" && tx.cmd.Origin != r.Receiver(), r.Holder == "",
		r.Protection.Released, // a change of the holder would end the release
		c == nil, len(c.Volumes) == 0, c.Volumes[0].Parent != r.Instance,
		slices.ContainsFunc(c.Volumes, func(v ReplicaVolume) bool { return !r.Covers(v.Parent, v.Pool) }),
		isCleaning(tx.Txn, r, r.Receiver()):
		return nil
	case tx.has(featurePoolFailures) && checkPoolsOfRound(tx.Txn, r, c.Volumes) != nil: // the pool has failed during the round
		return nil
	}
	round.CapturedAt = round.CapturedAt.UTC()
	round.Obstacle = TruncateReason(round.Obstacle)
	return &round
}

// CheckRound reports why no round of a replication may begin now.
func (v *View) CheckRound(r *Replication) error {
	i, _ := v.Instance(r.Instance)
	switch {
	case i.Phase != InstanceCreated:
		return ErrInstanceBusy("create")
	case r.Holder == "":
		return api.Errorf(api.Unavailable, "No member can hold the replica of instance %q", i.Name).WithHint("see incus replica list")
	case r.Protection.Released:
		return api.Errorf(api.Conflict, "The owner of instance %q has shut down", i.Name).WithHint("see incus replica list")
	}
	m, moving := moveOf(v.txn, i.ID)
	besideMove := moving && m.Phase == MoveCopying && v.Has(featureRoundsDuringMoves)
	if err := checkNotMoving(v.txn, i.ID); err != nil && !besideMove {
		return err
	}
	if err := cmp.Or(v.CheckData(i.ID), checkRestoreDecided(v.txn, i.ID)); err != nil {
		return err
	}
	if err := v.CheckRoundPools(r); err != nil {
		return err
	}
	for _, member := range []string{r.Owner, r.Receiver()} {
		// A move does not begin before its members have cleaned up after earlier ones.
		hasLeftovers := awaitsCleanup(v.txn, i.ID, member) && !(besideMove && m.Awaits(member))
		if hasLeftovers || isCleaning(v.txn, r, member) || isDiverging(v.txn, i.ID, member) {
			return api.Errorf(api.Conflict, "Member %q has yet to clean up earlier data of instance %q", v.MemberName(member), i.Name).
				WithHint("try again when that member is online")
		}
	}
	return nil
}

// HasInterimRounds reports whether the holder can get rounds beside the transfer to the next holder. A review needs the
// checkpoints for itself, and a move to the holder writes the same snapshots.
func (v *View) HasInterimRounds(r *Replication) bool {
	if r.NextHolder == "" || !v.Has(FeatureInterimRounds) || r.AwaitsReview(r.Owner) || r.AwaitsReview(r.Holder) {
		return false
	}
	if m, moving := moveOf(v.txn, r.Instance); moving && m.Target == r.Holder {
		return false
	}
	holder, ok := v.Member(r.Holder)
	return ok && !holder.unavailable() && r.Last != nil && v.CheckRound(r.Interim()) == nil
}

// CheckRoundPools rejects a round while the pool of an attached volume is unavailable on the owner or on the receiver.
// A failing disk could otherwise replace a good replica with damaged data.
func (v *View) CheckRoundPools(r *Replication) error {
	if !slices.ContainsFunc(r.Volumes, func(volume ReplicatedVolume) bool {
		return poolCondition(v.txn, r.Owner, volume.Pool).IsUnavailable() || poolCondition(v.txn, r.Receiver(), volume.Pool).IsUnavailable()
	}) {
		return nil // the usual case, without expanding the instance
	}
	i, _ := v.Instance(r.Instance)
	return checkPoolsOfRound(v.txn, r, v.ReplicaVolumesOf(i))
}

func checkPoolsOfRound(txn *memdb.Txn, r *Replication, volumes []ReplicaVolume) error {
	for _, id := range []string{r.Owner, r.Receiver()} {
		for _, volume := range volumes {
			if m, ok := activeMember(txn, id); ok && poolCondition(txn, id, volume.Pool).IsUnavailable() {
				return errPoolUnavailable(volume.Pool, m)
			}
		}
	}
	return nil
}
