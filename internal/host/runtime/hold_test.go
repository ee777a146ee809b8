package runtime

import (
	"testing"

	"incusd/api"
)

func TestNextDaemonReleasesAContainerThatWasHeld(t *testing.T) {
	r, s := newContainer(t)
	if err := r.Hold(soon(t), s.Name); err == nil {
		t.Error("a container that does not run could be held")
	}
	start(t, r, s)
	must(t, r.Hold(soon(t), s.Name))
	status(t, r, s, api.Frozen)
	next := New(r.dir, r.log)
	must(t, next.Release(s.Name))
	status(t, r, s, api.Running)

	must(t, r.Freeze(soon(t), s.Name))
	must(t, next.Release(s.Name))
	status(t, r, s, api.Frozen) // somebody wants that

	must(t, r.Hold(soon(t), s.Name))
	must(t, r.Kill(soon(t), s.Name))
	must(t, r.Release(s.Name))
	status(t, r, s, api.Stopped)
}

func TestOnlyAnAbandonedHoldIsReleased(t *testing.T) {
	r, s := newContainer(t)
	guard := New(r.dir, r.log)
	start(t, r, s)
	must(t, r.Hold(soon(t), s.Name))
	must(t, guard.ReleaseAbandoned(s.Name))
	status(t, r, s, api.Frozen)
	r.closeHold(s.Name) // as the daemon's exit does
	must(t, guard.ReleaseAbandoned(s.Name))
	status(t, r, s, api.Running)

	must(t, r.Freeze(soon(t), s.Name))
	must(t, guard.ReleaseAbandoned(s.Name))
	status(t, r, s, api.Frozen)
}

func TestOnlyResumeEndsASuspension(t *testing.T) {
	r, s := newContainer(t)
	guard := New(r.dir, r.log)
	must(t, guard.Suspend(s.Name))
	start(t, r, s)
	status(t, r, s, api.Running)

	must(t, r.Hold(soon(t), s.Name))
	must(t, guard.Suspend(s.Name))
	must(t, r.Release(s.Name))
	if err := r.Unfreeze(soon(t), s.Name); err == nil {
		t.Error("a suspended container was unfrozen")
	}
	status(t, r, s, api.Frozen)
	must(t, guard.Resume(s.Name))
	status(t, r, s, api.Running)

	must(t, guard.Suspend(s.Name))
	if now, err := r.State(s.Name); err != nil || !now.Suspended {
		t.Errorf("a suspended container is %+v: %v", now, err)
	}
	must(t, r.Hold(soon(t), s.Name))
	must(t, guard.Resume(s.Name))
	status(t, r, s, api.Frozen)
	must(t, r.Release(s.Name))
	status(t, r, s, api.Running)

	must(t, r.Freeze(soon(t), s.Name))
	must(t, guard.Suspend(s.Name))
	if now, err := r.State(s.Name); err != nil || now.Suspended {
		t.Errorf("a container that stays frozen is %+v: %v", now, err)
	}
	must(t, guard.Resume(s.Name))
	status(t, r, s, api.Frozen)
	must(t, r.Unfreeze(soon(t), s.Name))

	must(t, guard.Suspend(s.Name))
	must(t, r.Kill(soon(t), s.Name))
	start(t, r, s)
	must(t, r.Unfreeze(soon(t), s.Name))
}
