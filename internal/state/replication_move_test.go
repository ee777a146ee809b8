package state

import (
	"errors"
	"testing"

	"incusd/api"
)

func (w *world) assignHolder(member string) {
	w.t.Helper()
	w.must(KindReplicaAssign, ReplicaAssign{Instance: "i1", Epoch: w.replication().Epoch, Holder: member})
}

func (w *world) switchAndFinish() {
	w.t.Helper()
	w.must(KindMoveSwitch, MoveSwitch{ID: "m", Generation: w.instance("i1").Generation})
	if m, _ := w.s.View().Move("m"); m.Phase == MoveStarting {
		w.must(KindMoveFinish, MoveFinish{ID: "m", Generation: w.instance("i1").Generation})
	}
}

func TestRoundsRunOnlyWhileAMoveIsCopying(t *testing.T) {
	w := replicated(t)
	check := func() error { return w.s.View().CheckRound(w.replication()) }
	w.must(KindMoveBegin, w.moveOfInstance("id2"))
	if err := check(); err != nil {
		t.Errorf("during the copy: %v", err)
	}
	older, err := w.s.View().simulate(func(tx *transaction) error {
		m := w.member("id3").Clone()
		m.CommandVersion = 3
		memberTable.put(tx, m)
		return nil
	})
	if err != nil || !errors.Is(older.CheckRound(w.replication()), api.InstanceBusy) {
		t.Errorf("an older member is expected to take part in a round: %v", err)
	}
	w.must(KindMoveSwitch, MoveSwitch{ID: "m"})
	if err := check(); !errors.Is(err, api.InstanceBusy) {
		t.Errorf("during the start: %v", err)
	}
	w.must(KindMoveFinish, MoveFinish{ID: "m", Generation: w.instance("i1").Generation})
	if err := check(); !errors.Is(err, api.Conflict) {
		t.Errorf("before the cleanup: %v", err)
	}
}

func TestSourceKeepsTheSnapshotsOnlyIfItBecomesTheHolder(t *testing.T) {
	for name, c := range map[string]struct {
		target      string
		replaced    bool // a round to the next holder, id3, is committed during the move
		holder      string
		keepsCopies bool
	}{
		"to the holder":                           {"id2", false, "id1", true},
		"to the holder, which is replaced":        {"id2", true, "id3", false},
		"to the next holder":                      {"id3", false, "id2", false},
		"to the next holder, which replaces that": {"id3", true, "id1", true},
	} {
		for _, running := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				w := replicated(t)
				w.must(KindInstancePower, InstancePower{ID: "i1", Running: running})
				w.assignHolder("id3")
				w.must(KindMoveBegin, w.moveOfInstance(c.target))
				if c.replaced {
					w.must(KindReplicaReport, w.round(2))
				}
				w.switchAndFinish()
				w.requireRoles(c.target, c.holder, !c.keepsCopies)
				if c.keepsCopies {
					w.requireLeftovers("id1", "local/i1", "local/data")
				} else {
					w.requireLeftovers("id1", "local/i1", "s1", "local/data", "s2")
				}
			})
		}
	}
}

func TestAbortedMoveLeavesTheSnapshotsOfANewHolder(t *testing.T) {
	w := replicated(t)
	w.assignHolder("id3")
	w.must(KindMoveBegin, w.moveOfInstance("id3"))
	w.must(KindReplicaReport, w.round(2))
	w.must(KindMoveAbort, MoveAbort{ID: "m"})
	w.requireRoles("id1", "id3", true)
	w.requireLeftovers("id3", "local/r2", "local/data")
}

func TestRoundIsRefusedWhileItsPoolIsUnavailable(t *testing.T) {
	for member, refused := range map[string]bool{"id1": true, "id2": true, "id3": false} {
		w := replicated(t)
		inProgress := w.round(2)
		w.must(KindEntityReport, EntityReport{ID: "fast", MemberID: member, Revision: 1, Status: EntityUnavailable})
		if err := w.s.View().CheckRound(w.replication()); err != nil {
			t.Errorf("another pool has failed on %s: %v", member, err)
		}
		w.must(KindEntityReport, EntityReport{ID: "local", MemberID: member, Revision: 1, Status: EntityUnavailable})
		err := w.s.View().CheckRound(w.replication())
		w.must(KindReplicaReport, inProgress)
		if last := w.replication().Last.Number; errors.Is(err, api.Unavailable) != refused || (last == 1) != refused {
			t.Errorf("the pool has failed on %s: the check returns %v, and the last round is %d", member, err, last)
		}
	}
}
