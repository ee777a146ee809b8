package replication

import (
	"context"
	"errors"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A verification has two stages. A scrub of each volume reads the holder's checkpoint and snapshots, while the rounds continue.
// A verifying round follows only if the scrub has found a difference, which the round repairs, or if the owner has no checkpoint
// of its own to compare with. That round reads only what the scrub could not confirm. Either member may have the damaged files,
// so the holder keeps its version as a diverged copy before any round that repairs.

// ScrubPath is where an owner posts a RoundCall with one volume, for Service.ReceiveScrub.
const ScrubPath = "/internal/replication/scrub"

const (
	// verifyRetryDelay is the delay after a scheduled verification has ended without an outcome.
	verifyRetryDelay = 10 * time.Minute
	// repairRetryDelay is the delay after a full transfer has not repaired a difference, the holder could not keep its version,
	// or the owner could not read its data. Another attempt is unlikely to succeed.
	repairRetryDelay = 24 * time.Hour
)

// Verify compares the replica of an instance of this member with its volumes, and repairs it if they differ. It returns the
// difference that it has repaired, or "".
func (s *Service) Verify(ctx context.Context, id string, progress func(string)) (difference string, err error) {
	restricted := s.prepareRequest(ctx, id)
	difference, err = s.verify(ctx, id, verifier{requested: true, background: restricted, progress: progress})
	if errors.Is(err, errInterrupted) {
		return "", api.Errorf(api.Conflict, "The verification was interrupted by another operation on the instance").
			WithHint("see incus replica list, then try again")
	}
	return difference, err
}

// scheduledVerification verifies a replica, and returns when to try again if that has failed.
func (s *Service) scheduledVerification(ctx context.Context, r *state.Replication) (due time.Time, err error) {
	_, err = s.verify(ctx, r.Instance, verifier{background: !r.Verification.Damaged})
	if err == nil || errors.Is(err, errInterrupted) || errors.Is(err, api.InstanceBusy) {
		return time.Now().Add(retryInterval), nil
	}
	if errors.Is(err, api.CopyDiffers) || errors.Is(err, api.SourceUnreadable) {
		return time.Now().Add(repairRetryDelay), err
	}
	return time.Now().Add(verifyRetryDelay), err
}

// ReportDifference schedules the verification of a replica on which a move has built a copy that differs.
func (s *Service) ReportDifference(ctx context.Context, id string, difference error) {
	r, ok := s.cfg.Store.Local().Replication(id)
	if !ok {
		return
	}
	if err := s.reportOutcome(ctx, r, state.VerifiedSuspect, difference, false); err != nil {
		s.cfg.Log.Warn("cannot schedule the verification of a replica", "id", id, "err", err)
	}
}

func (s *Service) reportOutcome(ctx context.Context, r *state.Replication, outcome string, difference error, onHolder bool) error {
	body := state.ReplicaVerify{Instance: r.Instance, Epoch: r.Epoch, Outcome: outcome}
	body.OnHolder = onHolder && s.cfg.Store.Local().Has(state.FeatureKeptReplicas)
	if difference != nil {
		body.Difference = state.TruncateReason(api.AsError(difference).Message)
	}
	return s.commit(ctx, state.KindReplicaVerify, body)
}

// A verifier is the owner's end of one verification.
type verifier struct {
	*Service
	// requested interrupts another verification of the instance. Otherwise this one runs only if it is still due.
	requested bool
	// background makes the scrubs slow, and waits for those of other instances.
	background bool
	progress   func(string)

	row  *state.Replication
	seen *storage.Verification
	// outcome is the latest one that this verification has recorded.
	outcome string
}

func (s *Service) verify(ctx context.Context, id string, v verifier) (difference string, err error) {
	ctx, unlock, err := s.locks.lockForVerification(ctx, id, v.requested)
	if err != nil {
		return "", err
	}
	defer unlock()
	defer func() { err = interrupted(ctx, err) }()
	if v.background {
		release, err := s.scrubs.Wait(ctx, "")
		if err != nil {
			return "", err
		}
		defer release()
	}
	view, r, err := s.readReady(ctx, id, "")
	if err != nil || !v.requested && time.Now().Before(r.Verification.Due) {
		return "", err
	}
	if err := view.CheckNotMoving(id); err != nil { // a repair would replace snapshots that the move has verified
		return "", err
	}
	v.Service, v.row, v.seen = s, r, &storage.Verification{Existing: true, Repair: true}
	if err := v.run(ctx, view); err != nil {
		return "", v.fail(context.WithoutCancel(ctx), err)
	}
	if v.seen.Difference() == nil {
		return "", nil
	}
	return api.AsError(v.seen.Difference()).Message, nil
}

func (v *verifier) run(ctx context.Context, view *state.View) error {
	i, _ := view.Instance(v.row.Instance)
	volumes := view.ReplicaContentOf(i).Volumes
	complete := v.row.Last != nil && v.row.NextHolder == ""
	for _, volume := range volumes {
		scrubbed, err := v.scrub(ctx, volume.Parent)
		if err != nil {
			return err
		}
		complete = complete && scrubbed
	}
	if !complete || v.seen.Difference() != nil {
		if err := v.verifyInRounds(ctx, len(volumes)); err != nil {
			return err
		}
	}
	if difference := v.seen.Difference(); difference != nil {
		return v.record(ctx, state.VerifiedRepaired, difference)
	}
	return v.record(ctx, state.VerifiedEqual, nil)
}

func (v *verifier) record(ctx context.Context, outcome string, difference error) error {
	_, disputed := v.seen.Disputed()
	onHolder := difference != nil && !disputed && outcome != state.VerifiedUnreadable
	if err := v.reportOutcome(ctx, v.row, outcome, difference, onHolder); err != nil {
		return err
	}
	v.outcome = outcome
	return nil
}

// fail records what a failed verification has found, and returns its error.
func (v *verifier) fail(ctx context.Context, failure error) error {
	err := v.reportSuspicion(ctx)
	if err == nil && errors.Is(failure, api.SourceUnreadable) {
		err = v.record(ctx, state.VerifiedUnreadable, failure)
	}
	if err != nil {
		v.cfg.Log.Warn("cannot record the outcome of a verification", "id", v.row.Instance, "err", err)
	}
	difference := v.seen.Difference()
	if difference == nil || errors.Is(failure, api.CopyDiffers) || errors.Is(failure, errInterrupted) {
		return failure
	}
	cause := api.AsError(failure)
	return api.Errorf(cause.Reason, "%s. The repair has failed: %s", api.AsError(difference).Message, cause.Message).WithHint("%s", cause.NextStep())
}

// reportSuspicion records the first difference, which raises its warning.
func (v *verifier) reportSuspicion(ctx context.Context) error {
	if v.seen.Difference() == nil || v.outcome != "" {
		return nil
	}
	return v.record(ctx, state.VerifiedSuspect, v.seen.Difference())
}

// prepareRepair has the holder keep its version of the differences so far, and then records the replica as damaged. That suspends
// automatic failover, so it is not done unless the repair can follow.
func (v *verifier) prepareRepair(ctx context.Context) error {
	if v.seen.Difference() == nil {
		return nil
	}
	if err := v.keepDisputed(ctx); err != nil || v.outcome == state.VerifiedDamaged {
		return err
	}
	if err := v.record(ctx, state.VerifiedDamaged, v.seen.Difference()); err != nil {
		return err
	}
	return v.cfg.Failpoint.At(PointDamaged)
}

func (v *verifier) keepDisputed(ctx context.Context) error {
	snapshots, disputed := v.seen.Disputed()
	if !disputed {
		return nil
	}
	view, err := v.cfg.Store.Local().View, errCannotKeep()
	if view.Has(state.FeatureKeptReplicas) {
		call := KeepCall{Instance: v.row.Instance, Epoch: v.row.Epoch, Cause: api.DivergedByRepair, Snapshots: snapshots}
		err = v.askToKeep(ctx, view, v.row, call)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, api.MemberOffline) || errors.Is(err, api.Conflict) {
		return err
	}
	cause, holder := api.AsError(err), view.MemberName(v.row.Receiver())
	refusal := api.Errorf(api.CopyDiffers, "The replica was not repaired, because member %q cannot keep its version: %s. %s",
		holder, cause.Message, api.AsError(v.seen.Difference()).Message).
		WithHint("check the disks of %s and %s. For the repair, %s", view.MemberName(v.row.Owner), holder, cause.NextStep())
	if err := v.record(ctx, state.VerifiedSuspect, refusal); err != nil {
		return err
	}
	return refusal
}

// scrub compares one volume, and reports whether that has left nothing for a round to compare.
func (v *verifier) scrub(ctx context.Context, parent string) (complete bool, err error) {
	view, r, err := v.readReady(ctx, v.row.Instance, "")
	if err != nil {
		return false, err
	}
	i, _ := view.Instance(r.Instance)
	volumes := collect.Filter(view.ReplicaContentOf(i).Volumes, func(volume state.ReplicaVolume) bool { return volume.Parent == parent })
	call := RoundCall{Instance: r.Instance, Epoch: v.row.Epoch, Content: &state.ReplicaContent{Volumes: volumes}}
	if r.Epoch != v.row.Epoch || len(call.Content.Volumes) == 0 {
		return false, errInterrupted
	}
	out, err := v.outgoing(view, call)
	if err != nil {
		return false, err
	}
	holder, _ := view.Member(r.Receiver())
	conn, err := v.dial(ctx, holder, ScrubPath, call)
	if err != nil {
		return false, err
	}
	scrub := storage.Scrub{
		Source: out.Sources[0], Verify: v.seen, Slow: v.background, Progress: v.progress,
		OnDifference: func() error { return v.reportSuspicion(ctx) },
	}
	if r.Last != nil && r.NextHolder == "" {
		for _, volume := range r.Last.Content.Volumes {
			if volume.Parent == parent && volume.Pool == scrub.Source.Pool.Name {
				scrub.Committed, scrub.Snapshots = true, volume.Snapshots
			}
		}
	}
	return v.cfg.Storage.Scrub(ctx, conn, scrub)
}

// verifyInRounds runs rounds until one is equal. A round ends at its first difference, and the next one sends that volume in full.
func (v *verifier) verifyInRounds(ctx context.Context, volumes int) error {
	var err error
	for range volumes + 1 {
		if err := v.prepareRepair(ctx); err != nil {
			return err
		}
		var result storage.Round
		result, _, err = v.round(ctx, v.row.Instance, roundOptions{verify: v.seen, progress: v.progress})
		if err == nil && !result.Verified {
			err = api.Errorf(api.Conflict, "Files of the instance were changed from outside during the verification").
				WithHint("end file transfers and mounts of its volumes, then try again")
		}
		if !errors.Is(err, api.CopyDiffers) || !v.seen.Repairable() {
			break
		}
	}
	if err != nil {
		return err
	}
	if now, ok := v.cfg.Store.Local().Replication(v.row.Instance); ok && now.Holder == v.row.Receiver() {
		v.row = now // the round may have made the next holder the holder
	}
	return nil
}

// ReceiveScrub is the holder's end of a scrub. It closes conn.
func (s *Service) ReceiveScrub(ctx context.Context, call RoundCall, conn io.ReadWriteCloser) error {
	ctx, unlock, err := s.locks.lockForVerification(ctx, call.Instance, true)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer unlock()
	_, in, err := s.incoming(ctx, call)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	in.ReadOnly = true
	_, err = s.cfg.Storage.Receive(ctx, conn, in)
	return err
}
