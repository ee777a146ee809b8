package state

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
)

// aPool returns a command that makes a pool in a cluster with one member.
func aPool(id string) EntityCreate {
	return EntityCreate{ID: id, Kind: EntityPool, Name: id, Type: "dir", MemberID: "id1"}
}

func TestChangedEntities(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, aPool("a"))
	before := w.s.View()
	w.must(KindEntityCreate, aPool("b"))
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "p"}})
	w.made("b", "id1", 1)
	w.must(KindEntityDelete, EntityDelete{ID: "a"})
	between := w.s.View()
	w.must(KindEntityReport, EntityReport{ID: "a", MemberID: "id1", Revision: 2, Status: EntityPending, Gone: true})
	after := w.s.View()
	for _, tt := range []struct {
		from, to *View
		want     []string
	}{{before, before, nil}, {before, between, []string{"b", "b", "a"}}, {between, after, []string{"a"}}, {before, after, []string{"b", "b", "a", "a"}}} {
		if ids, known := tt.to.ChangedEntities(tt.from); !known || !slices.Equal(ids, tt.want) {
			t.Errorf("from %d to %d: %v, %v, want %v", tt.from.Index(), tt.to.Index(), ids, known, tt.want)
		}
	}
	if _, known := after.ChangedEntities(nil); known {
		t.Error("who has seen nothing yet knows what has changed")
	}
	if _, known := before.ChangedEntities(after); known {
		t.Error("the past follows from the present")
	}
}

//test:norace
func TestChangedEntitiesIsUnknownAfterLagOrRestore(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, aPool("a"))
	first := w.s.View()
	update := func(times int) {
		for range times {
			e, _ := w.s.View().Entity("a")
			w.must(KindEntityUpdate, EntityUpdate{ID: "a", Expect: e.Hash(), Description: fmt.Sprint(w.index)})
		}
	}
	update(maxChanges)
	if ids, known := w.s.View().ChangedEntities(first); !known || len(ids) != maxChanges {
		t.Errorf("%d changes, %v", len(ids), known)
	}
	update(maxChanges)
	near := w.s.View()
	update(1)
	now := w.s.View()
	if _, known := now.ChangedEntities(first); known {
		t.Errorf("%d changes are remembered", now.changes.count)
	}
	if ids, known := now.ChangedEntities(near); !known || !slices.Equal(ids, []string{"a"}) {
		t.Errorf("the last change: %v, %v", ids, known)
	}
	if len(now.changes.ids) > 2*maxChanges {
		t.Errorf("%d IDs are kept", len(now.changes.ids))
	}
	if err := w.s.Restore(bytes.NewReader(persist(t, now))); err != nil {
		t.Fatal(err)
	}
	if _, known := w.s.View().ChangedEntities(now); known {
		t.Error("a restored table is taken for the one before")
	}
}

func TestWatchEntityIgnoresOtherEntities(t *testing.T) {
	t.Parallel()
	ended := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	w := newCluster(t)
	w.must(KindEntityCreate, aPool("a"))
	w.must(KindEntityCreate, aPool("b"))
	view := w.s.View()
	a, b := view.WatchEntity("a"), view.WatchEntity("b")
	w.made("a", "id1", 1)
	if !ended(a) || ended(b) {
		t.Errorf("a was changed: a %v, b %v", ended(a), ended(b))
	}
	if !ended(view.WatchEntity("a")) {
		t.Error("who begins to watch an old view waits for a change that has been")
	}
	if ended(w.s.View().WatchEntity("a")) {
		t.Error("the present view is out of date")
	}
}
