package replication

import (
	"cmp"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// Render returns a replication as clients see it.
func Render(view *state.View, r *state.Replication, now time.Time) api.Replica {
	i, _ := view.Instance(r.Instance)
	shown := api.Replica{
		Instance: i.Name, Project: i.Project, Owner: view.MemberName(r.Owner), OwnerOnline: isOnline(view, r.Owner), Holder: view.MemberName(r.Holder),
		Epoch: r.Epoch, State: r.State(now), Interval: r.Interval.String(), AgeSeconds: -1, Failure: r.Failure,
	}
	if failure := r.TakeoverFailure(); failure != "" && r.Activating == nil {
		shown.Failure = "it has not started after its takeover: " + failure
	}
	shown.HolderOnline = isOnline(view, r.Holder)
	shown.OwnerUnavailablePool, _ = view.UnavailablePool(r, r.Owner)
	if r.NextHolder != "" {
		shown.NextHolder = view.MemberName(r.NextHolder)
	}
	shown.Failover, shown.FailoverReason = view.FailoverState(r, now)
	if r.Protection.Armed {
		shown.FailoverTimeout = int64(r.Protection.Timeout.Duration().Seconds())
	}
	if age, ok := r.Age(now); ok {
		shown.Round, shown.CapturedAt, shown.AgeSeconds = r.Last.Number, r.Last.CapturedAt, int64(age.Seconds())
	}
	shown.VerifiedAt, shown.Difference = r.Verification.At, r.Verification.Difference
	if p := r.Promotion; p != nil {
		shown.Promotion = &api.ReplicaPromotion{At: p.At, From: p.From, CapturedAt: p.CapturedAt, Cause: p.Cause, Undone: p.Undone}
	}
	return shown
}

// RenderDiverged returns a diverged copy as clients see it.
func RenderDiverged(view *state.View, d *state.DivergedCopy) api.DivergedCopy {
	shown := api.DivergedCopy{
		ID: d.ID, Instance: d.Former.Name, Project: d.Former.Project, Location: view.MemberName(d.Member), Available: d.Phase == state.DivergedKept,
		Cause: cmp.Or(d.Cause, api.DivergedByTakeover), Volumes: []string{}, DivergedAt: d.Since, CreatedAt: d.CreatedAt,
	}
	for _, v := range d.Volumes[1:] {
		shown.Volumes = append(shown.Volumes, v.From.Name)
	}
	return shown
}
