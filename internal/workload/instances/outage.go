package instances

import (
	"cmp"

	"incusd/api"
	"incusd/internal/state"
)

// noteOutage publishes what keeps the container from starting, after a reconciliation or a start has ended with a step and an error.
func (r *runner) noteOutage(next step, err error) {
	cause := r.intent.outage()
	switch {
	case err != nil:
		cause = cmp.Or(cause, err.Error())
	case next == stepAwaitStore:
		cause = cmp.Or(cause, "it may not start until the cluster has confirmed that it runs nowhere else")
	}
	if cause == "" || !r.intent.isRunningInRow() {
		r.outages.Delete(r.id)
	} else {
		r.outages.Set(r.id, state.TruncateReason(cause))
	}
}

// Outage says why an instance of this member is wanted, but does not run. It is empty otherwise, and while a start or planned work is
// in progress.
func (s Status) Outage(view *state.View, i *state.Instance) string {
	cause, isFenced := i.Outage(), i.Running && s.cfg.Leases.Expired(i.ID)
	if isEvacuated(view, i) {
		cause = view.OutageOf(i)
	} else if cause == "" && i.Running {
		cause = s.outages.Get(i.ID)
	}
	if cause == "" && !isFenced {
		return ""
	}
	switch status, err := s.status(i.ID); {
	case err != nil || !isActive(status):
		return cause
	case isFenced:
		return "it is fenced, because its member reaches neither the holder of its replica nor a quorum"
	}
	return ""
}

// Outages returns the instances of this member that have an Outage.
func (s Status) Outages() (all []api.InstanceOutage) {
	view := s.localView()
	if !view.Loaded() {
		return nil
	}
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		if cause := s.Outage(view.View, i); cause != "" {
			all = append(all, api.InstanceOutage{Project: i.Project, Name: i.Name, Cause: cause})
		}
	}
	return all
}
