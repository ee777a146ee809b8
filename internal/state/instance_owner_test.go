package state

import (
	"testing"

	"incusd/api"
)

// withInstance adds the pool "local" and the complete instance i1, which id1 owns.
func withInstance(w *world) *world {
	for _, m := range w.s.View().Members() {
		w.must(KindEntityDefine, EntityDefine{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: m.ID})
	}
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.must(KindInstanceCreate, container("i1", "c1"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	return w
}

func (w *world) instance(id string) *Instance {
	w.t.Helper()
	i, ok := w.s.View().Instance(id)
	if !ok {
		w.t.Fatalf("instance %s does not exist", id)
	}
	return i
}

// proposedBy applies a command that a member has proposed.
func (w *world) proposedBy(member, kind string, body any) Result {
	w.t.Helper()
	cmd, err := NewCommand(kind, "", w.now, nil, body)
	if err != nil {
		w.t.Fatal(err)
	}
	cmd.Origin = member
	return w.entry(cmd)[0]
}

func TestOnlyTheCurrentOwnerChangesAnInstance(t *testing.T) {
	for kind, body := range map[string]func(i *Instance, generation uint64) any{
		KindInstanceUpdate: func(i *Instance, g uint64) any {
			return InstanceUpdate{ID: i.ID, Generation: g, Expect: i.Hash(), Description: "new", Devices: i.Devices}
		},
		KindInstanceRename:  func(i *Instance, g uint64) any { return InstanceRename{ID: i.ID, Generation: g, Name: "c2"} },
		KindInstancePower:   func(i *Instance, g uint64) any { return InstancePower{ID: i.ID, Generation: g, Running: true} },
		KindInstanceDelete:  func(i *Instance, g uint64) any { return InstanceDelete{ID: i.ID, Generation: g} },
		KindInstanceSettle:  func(i *Instance, g uint64) any { return InstanceSettle{ID: i.ID, Generation: g, Gone: true} },
		KindInstanceRebuild: func(i *Instance, g uint64) any { return InstanceRebuild{ID: i.ID, Generation: g, Spare: "r2"} },
	} {
		t.Run(kind, func(t *testing.T) {
			w := withInstance(newThree(t))
			rejected := func(member string, generation uint64) {
				t.Helper()
				before := w.instance("i1")
				if res := w.proposedBy(member, kind, body(before, generation)); res.Err == nil || res.Err.Reason != api.NotOwner || w.instance("i1") != before {
					t.Errorf("from %s with generation %d: %v", member, generation, res.Err)
				}
			}
			rejected("id2", 0)
			w.must(KindInstanceAssign, InstanceAssign{ID: "i1", MemberID: "id2"})
			rejected("id1", 0)
			rejected("id1", 1)
			w.must(KindInstanceAssign, InstanceAssign{ID: "i1", Generation: 1, MemberID: "id1"})
			rejected("id1", 0) // delayed since its first ownership
			if res := w.proposedBy("id1", kind, body(w.instance("i1"), 2)); res.Err != nil {
				t.Errorf("from the owner: %v", res.Err)
			}
		})
	}
}

func TestAssignRefusals(t *testing.T) {
	w := withInstance(newThree(t))
	w.refused(api.PreconditionFail, KindInstanceAssign, InstanceAssign{ID: "i1", Generation: 1, MemberID: "id2"})
	w.refused(api.MemberNotFound, KindInstanceAssign, InstanceAssign{ID: "i1", MemberID: "gone"})
	w.must(KindMemberMaintenance, MemberMaintenance{ID: "id3", To: MaintenanceEvacuating})
	w.refused(api.NotAuthorized, KindInstanceAssign, InstanceAssign{ID: "i1", MemberID: "id3"})
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2"})
	w.refused(api.Conflict, KindInstanceAssign, InstanceAssign{ID: "i1", MemberID: "id2"})
	w.must(KindInstanceCreate, container("i2", "c2"))
	w.refused(api.Conflict, KindInstanceAssign, InstanceAssign{ID: "i2", MemberID: "id2"})
}

func TestRowsStayReadableWhileAMemberRunsCommandVersion2(t *testing.T) {
	w := withInstance(clusterAtVersion(t, 2))
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2"})
	if i := w.instance("i1"); i.SpareRoot != "r2" || i.Pending != (PendingOperation{}) || i.Phase != "made" {
		t.Errorf("before the upgrade: %+v", i)
	}

	// The rebuild continues in the new form.
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 3, Members: []string{"id1"}})
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2", Switch: true})
	if i := w.instance("i1"); i.SpareRoot != "" || i.Pending != (PendingOperation{Kind: OperationRebuild, Volume: "i1", Final: true}) || i.Root() != "r2" {
		t.Errorf("after the upgrade: %+v", i)
	}
}

func TestRestoredMemberOwnsItsInstancesAndCleansUpNothing(t *testing.T) {
	w := withInstance(newThree(t))
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2"})
	w.must(KindInstanceCreate, container("unfinished", "c2"))
	other := container("other", "c3")
	other.Instance.MemberID = "id2"
	w.must(KindInstanceCreate, other)
	w.must(KindInstanceSettle, InstanceSettle{ID: "other"})
	w.must(KindClusterRestore, restoreBody("node1"))

	if on := w.s.View().InstancesOn("idR"); len(on) != 1 || on[0].ID != "i1" || on[0].Generation != 1 || on[0].Operation().Kind != "" {
		t.Errorf("the restored member owns %+v", on)
	}
	if res := w.proposedBy("idR", KindInstanceDelete, InstanceDelete{ID: "other"}); res.Err != nil {
		t.Errorf("delete an instance without an owner: %v", res.Err)
	}
}

func TestLateSwitchDoesNotFollowAnAbortedRebuild(t *testing.T) {
	w := withInstance(newCluster(t))
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2"})
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Abort: true})
	w.refused(api.Conflict, KindInstanceRebuild, InstanceRebuild{ID: "i1", Spare: "r2", Switch: true})
	if i := w.instance("i1"); i.Root() != "i1" || i.Operation() != (PendingOperation{Kind: OperationRebuild, Volume: "r2", Final: true}) {
		t.Errorf("the instance is %+v", i)
	}
}
