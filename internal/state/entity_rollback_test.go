package state

import (
	"encoding/json"
	"strings"
	"testing"

	"incusd/api"
)

// poolOfThree returns a cluster with a pool that all three members have made.
func poolOfThree(t *testing.T) *world {
	t.Helper()
	w := three(t)
	for _, id := range []string{"id1", "id2", "id3"} {
		w.must(KindEntityDefine, definition("local", id))
	}
	w.must(KindEntityCreate, EntityCreate{Kind: EntityPool, Name: "local", Type: "dir", Config: map[string]string{"user.a": "old"}})
	for _, id := range []string{"id1", "id2", "id3"} {
		w.made("e-local", id, 1)
	}
	return w
}

// set changes the cluster-wide keys of the pool or, if member is not empty, the keys of that member.
func (w *world) set(member string, config map[string]string) *Entity {
	w.t.Helper()
	e := w.pool("local")
	update := EntityUpdate{ID: e.ID, Expect: e.Hash(), Config: config}
	if member != "" {
		update.Config, update.Members = e.Config, map[string]map[string]string{member: config}
	}
	return w.entity(w.must(KindEntityUpdate, update))
}

func (w *world) failed(member string, revision uint64, reason string) {
	w.t.Helper()
	w.must(KindEntityReport, EntityReport{ID: "e-local", MemberID: member, Revision: revision, Status: EntityErrored, Reason: reason})
}

func TestFailureOnOneMemberRollsChangeBackOnAll(t *testing.T) {
	t.Parallel()
	w := poolOfThree(t)
	before := w.pool("local").Hash()
	changed := w.set("", map[string]string{"user.a": "new"})
	w.made("e-local", "id1", changed.Revision)
	w.refused(api.PreconditionFail, KindEntityUpdate, EntityUpdate{ID: "e-local", Expect: w.pool("local").Hash(), Config: map[string]string{"user.b": "c"}})
	w.failed("id2", changed.Revision, "no such option")
	e := w.pool("local")
	if e.Hash() != before || e.PendingChange != nil || e.Revision != changed.Revision+1 {
		t.Errorf("%+v", e)
	}
	if why, ok := e.RolledBack(changed.Revision); !ok || why.Member != "node2" || why.Reason != "no such option" {
		t.Errorf("%+v", why)
	}
	for _, id := range []string{"id1", "id2", "id3"} {
		if p := e.Members[id]; p.Revision >= e.Revision || p.Status != EntityCreated {
			t.Errorf("%s has nothing to do to go back: %+v", id, p)
		}
	}
	w.failed("id3", changed.Revision, "late") // a late report of a change that is already taken back
	if again := w.pool("local"); again.Hash() != before || len(again.Rollbacks) != 1 || again.HasFailed() {
		t.Errorf("%+v", again)
	}
	w.set("", map[string]string{"user.a": "newer"})
}

func TestChangeAppliedByAllMembersIsFinal(t *testing.T) {
	t.Parallel()
	w := poolOfThree(t)
	changed := w.set("", map[string]string{"user.a": "new"})
	for _, id := range []string{"id1", "id2"} {
		w.made("e-local", id, changed.Revision)
	}
	if w.pool("local").PendingChange == nil {
		t.Fatal("nobody waits for the third member")
	}
	w.offline("id3")
	if w.pool("local").PendingChange != nil {
		t.Fatal("a member that is away is waited for")
	}
	w.failed("id3", changed.Revision, "back, and unable")
	e := w.pool("local")
	if e.Config["user.a"] != "new" || e.Members["id3"].Status != EntityErrored || e.Members["id1"].Status != EntityCreated {
		t.Errorf("the others have lost what they were told is done: %+v", e)
	}
}

func TestChangeOfOneMemberDoesNotConcernTheOthers(t *testing.T) {
	t.Parallel()
	w := poolOfThree(t)
	e := w.set("id2", map[string]string{"size": "2GiB"})
	if one := e.Members["id1"]; one.Revision != e.Revision || one.Status != EntityCreated || len(e.PendingChange.Members) != 1 {
		t.Errorf("%+v", e)
	}
	w.failed("id2", e.Revision, "too large")
	back := w.pool("local")
	if own := back.Members["id2"].Config; own["size"] != "" || own["source"] != "/id2" || back.Members["id1"].Revision != back.Revision || back.Members["id2"].Revision == back.Revision {
		t.Errorf("%+v", back)
	}
}

func TestRollbackRestoresHiddenKeys(t *testing.T) {
	t.Parallel()
	w := poolOfThree(t)
	write := func(size string, unshown ...string) *Entity {
		e := w.pool("local")
		own := map[string]map[string]string{"id2": {"source": "/id2", "size": size}}
		return w.entity(w.must(KindEntityUpdate, EntityUpdate{ID: e.ID, Expect: e.Hash(), Config: e.Config, Members: own, Hidden: map[string][]string{"id2": unshown}}))
	}
	w.made("e-local", "id2", write("1GiB", "user.a").Revision)
	w.failed("id2", write("9TiB").Revision, "too large")
	if e := w.pool("local"); len(e.Hidden["id2"]) != 1 || e.Config["user.a"] != "old" {
		t.Errorf("%+v", e)
	}
	w.made("e-local", "id2", w.pool("local").Revision)
	w.made("e-local", "id2", write("2GiB").Revision)
	if e := w.pool("local"); len(e.Hidden) != 0 {
		t.Errorf("%+v", e)
	}
}

func TestFailedCreationCanBeCorrectedAndRetried(t *testing.T) {
	t.Parallel()
	w := three(t)
	for _, id := range []string{"id1", "id2", "id3"} {
		w.must(KindEntityDefine, definition("local", id))
	}
	create := EntityCreate{Kind: EntityPool, Name: "local", Type: "dir"}
	w.must(KindEntityCreate, create)
	w.made("e-local", "id2", 1)
	w.made("e-local", "id3", 1)
	w.must(KindEntityReport, EntityReport{ID: "e-local", MemberID: "id1", Revision: 1, Status: EntityErrored, Reason: "no such folder", NotCreated: true})
	w.says(api.BadRequest, "Cannot update storage pool global config when not in created state: node1 has not created it yet",
		KindEntityUpdate, EntityUpdate{ID: "e-local", Expect: w.pool("local").Hash(), Config: map[string]string{"user.a": "b"}})
	if e := w.set("id1", map[string]string{"source": "/right"}); e.Revision != 1 || e.PendingChange != nil || e.Members["id1"].Status != EntityErrored {
		t.Errorf("it is tried before it is asked for: %+v", e)
	}
	if e := w.set("id2", map[string]string{"source": "/id2", "size": "1GiB"}); len(e.PendingChange.Members) != 1 || e.Members["id1"].Status != EntityErrored {
		t.Errorf("%+v", e)
	}
	w.made("e-local", "id2", 2)
	e := w.entity(w.must(KindEntityCreate, create))
	if p := e.Members["id1"]; p.Status != EntityPending || p.NotCreated || p.Config["source"] != "/right" {
		t.Errorf("%+v", p)
	}
}

func TestFailedRenameRestoresNameUnlessTaken(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, EntityCreate{ID: "e-local", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	volume := EntityCreate{ID: "v", Kind: EntityVolume, Project: "default", Pool: "local", Name: "a", Type: "filesystem", MemberID: "id1"}
	for _, taken := range []bool{false, true} {
		w.must(KindEntityCreate, volume)
		w.made("v", "id1", 1)
		w.must(KindEntityRename, EntityRename{ID: "v", Name: "b"})
		if taken {
			other := volume
			other.ID = "other"
			w.must(KindEntityCreate, other)
		}
		w.must(KindEntityReport, EntityReport{ID: "v", MemberID: "id1", Revision: 2, Status: EntityErrored, Reason: "busy"})
		e, _ := w.s.View().Entity("v")
		if want := map[bool]string{false: "a", true: "b"}[taken]; e.Name != want {
			t.Errorf("the name %q, taken by another: %v", e.Name, taken)
		}
		if taken && (e.PendingChange != nil || e.Members["id1"].Status != EntityErrored) {
			t.Errorf("%+v", e)
		}
		w.must(KindEntityDelete, EntityDelete{ID: "v"})
		w.must(KindEntityReport, EntityReport{ID: "v", MemberID: "id1", Revision: e.Revision + 1, Status: EntityPending, Gone: true})
	}
}

func TestDeletionOfVolumeInUseIsRolledBack(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, EntityCreate{ID: "p", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	volume := EntityCreate{ID: "v", Kind: EntityVolume, Project: "default", Pool: "local", Name: "a", Type: "filesystem", MemberID: "id1"}
	w.must(KindEntityCreate, volume)
	w.made("v", "id1", 1)
	kept := EntityReport{ID: "v", MemberID: "id1", Revision: 2, Status: EntityErrored, Reason: "mounted", Kept: true}
	w.must(KindEntityReport, kept) // there is no deletion to take back
	w.must(KindEntityDelete, EntityDelete{ID: "v"})
	w.must(KindEntityReport, kept)
	e, ok := w.s.View().Entity("v")
	if !ok || e.Deleting || e.Members["id1"].Status != EntityCreated || e.Members["id1"].Revision != e.Revision {
		t.Fatalf("%+v", e)
	}
	if why, ok := e.RolledBack(2); !ok || why.Reason != "mounted" {
		t.Errorf("%+v", e.Rollbacks)
	}
	w.must(KindEntityDelete, EntityDelete{ID: "v"})
	other := volume
	other.ID = "other"
	w.must(KindEntityCreate, other)
	kept.Revision = 4
	w.must(KindEntityReport, kept)
	if e, _ := w.s.View().Entity("v"); !e.Deleting || e.Members["id1"].Status != EntityErrored {
		t.Errorf("two volumes have one name: %+v", e)
	}
}

// Old and new members apply the same log, so the released rule stays until all members are upgraded.
func TestNoPendingChangesBeforeUpgrade(t *testing.T) {
	t.Parallel()
	w := clusterAtVersion(t, 1)
	w.must(KindEntityCreate, EntityCreate{ID: "e-local", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.made("e-local", "id1", 1)
	e := w.set("", map[string]string{"user.a": "b"})
	w.failed("id1", 2, "unable")
	now := w.pool("local")
	if e.PendingChange != nil || now.Config["user.a"] != "b" || now.Members["id1"].Status != EntityErrored || now.Rollbacks != nil {
		t.Errorf("%+v", now)
	}
	if data, err := json.Marshal(now); err != nil || strings.Contains(string(data), "trial") || strings.Contains(string(data), "refusals") {
		t.Errorf("an older member cannot read %s, %v", data, err)
	}
}
