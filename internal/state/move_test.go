package state

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// movable returns a cluster of three with the pools "local" and "fast". id1 has the instance i1 with the snapshot s1, and its
// volume v1 with the snapshot s2.
func movable(t *testing.T, running bool) *world {
	w := newThree(t)
	for _, pool := range []string{"local", "fast"} {
		for _, m := range w.s.View().Members() {
			w.must(KindEntityDefine, EntityDefine{ID: pool, Kind: EntityPool, Name: pool, Type: "dir", MemberID: m.ID})
		}
		w.must(KindEntityCreate, EntityCreate{ID: pool, Kind: EntityPool, Name: pool, Type: "dir"})
		for _, m := range w.s.View().Members() {
			w.made(pool, m.ID, 1)
		}
	}
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
	w.made("v1", "id1", 1)
	w.must(KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Start: running})
	w.takeSnapshot("i1", "s1")
	w.takeSnapshot("v1", "s2")
	return w
}

// moveOfInstance returns the command that moves i1 unchanged, as the move "m".
func (w *world) moveOfInstance(target string) MoveBegin {
	i := w.instance("i1")
	return MoveBegin{ID: "m", Subject: i.ID, Generation: i.Generation, Target: target, Instance: &InstanceChange{
		Project: i.Project, Name: i.Name, Root: "r2", Profiles: i.Profiles, Devices: i.Clone().Devices, Config: map[string]string{"user.moved": "1"},
	}}
}

func (w *world) requireOn(member, root string) {
	w.t.Helper()
	volume, _ := w.s.View().Entity("v1")
	if i := w.instance("i1"); i.MemberID != member || i.Root() != root || volume.Home() != member {
		w.t.Fatalf("the instance is on %s with the root %s, and its volume on %s; want %s and %s", i.MemberID, i.Root(), volume.Home(), member, root)
	}
}

// requireLeftovers compares the volumes and snapshots that a member is to delete for the move "m".
func (w *world) requireLeftovers(member string, want ...string) {
	w.t.Helper()
	var got []string
	if m, ok := w.s.View().Move("m"); ok && m.Awaits(member) {
		for _, l := range m.Leftovers(member) {
			if l.Volume {
				got = append(got, l.Place.Pool+"/"+l.Place.Root+l.Place.Name)
			}
			got = append(got, l.Snapshots...)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%s deletes %q, want %q", member, got, want)
	}
}

func TestSourceKeepsItsDataUntilTheTargetHasStarted(t *testing.T) {
	w := movable(t, true)
	w.must(KindMoveBegin, w.moveOfInstance("id2"))
	w.requireOn("id1", "i1")
	if res := w.proposedBy("id1", KindMoveSwitch, MoveSwitch{ID: "m"}); res.Err == nil {
		t.Fatal("the source has switched")
	}
	w.must(KindMoveSwitch, MoveSwitch{ID: "m"})
	w.must(KindMoveAbort, MoveAbort{ID: "m", Failure: "the reply was lost"})
	w.requireOn("id2", "r2")
	w.requireLeftovers("id1")
	w.refused(api.Conflict, KindMoveClean, MoveClean{ID: "m", MemberID: "id1"})

	restored := New()
	if err := restored.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil || len(restored.View().Moves()) != 1 || content(t, restored.View()) != content(t, w.s.View()) {
		t.Fatalf("the move does not survive a snapshot: %v", err)
	}

	w.must(KindMoveFinish, MoveFinish{ID: "m", Generation: 1})
	w.happened("instance-migrated /1.0/instances/c1", "storage-volume-migrated /1.0/storage-pools/local/volumes/custom/data")
	w.requireLeftovers("id1", "local/i1", "s1", "local/data", "s2")
	w.requireLeftovers("id2")
	w.must(KindMoveClean, MoveClean{ID: "m", MemberID: "id2"})

	// The source's cleanup delays only what it could destroy.
	w.refused(api.Conflict, KindEntityCreate, dataVolume("v2", "default", "id1", api.VolumeFilesystem))
	back := w.moveOfInstance("id1")
	back.ID = "back"
	w.refused(api.Conflict, KindMoveBegin, back)
	back.Target = "id3"
	w.must(KindMoveBegin, back)
	w.must(KindMoveClean, MoveClean{ID: "m", MemberID: "id1"})
	w.must(KindEntityCreate, dataVolume("v2", "default", "id1", api.VolumeFilesystem))
}

func TestLateSwitchIsRejected(t *testing.T) {
	w := movable(t, true)
	w.must(KindMoveBegin, w.moveOfInstance("id2"))
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true, Supersede: true})
	w.refused(api.NotOwner, KindMoveSwitch, MoveSwitch{ID: "m"})
	w.must(KindMoveAbort, MoveAbort{ID: "m"})
	w.refused(api.Conflict, KindMoveSwitch, MoveSwitch{ID: "m", Generation: 1})
	w.requireOn("id1", "i1")
	w.requireLeftovers("id1")
	w.requireLeftovers("id2", "local/r2", "s1", "local/data", "s2")
}

func TestRollbackRestoresTheInstanceUnlessItIsSuperseded(t *testing.T) {
	w := movable(t, true)
	before := w.instance("i1").Clone()
	begin := w.moveOfInstance("id2")
	begin.Instance.DropSnapshots, begin.Instance.Devices["root"] = true, map[string]string{"type": "disk", "path": "/", "pool": "fast"}
	w.must(KindMoveBegin, begin)
	w.must(KindMoveSwitch, MoveSwitch{ID: "m", Config: map[string]string{"volatile.idmap.base": "7"}})
	w.must(KindInstancePower, InstancePower{ID: "i1", Generation: 1, Running: true, Supersede: true})
	w.refused(api.NotOwner, KindMoveAbort, MoveAbort{ID: "m", RollBack: true, Generation: 1})
	w.must(KindMoveAbort, MoveAbort{ID: "m", RollBack: true, Generation: 2})
	if before.Generation = 3; !reflect.DeepEqual(w.instance("i1"), before) {
		t.Errorf("the instance is %+v, and was %+v", w.instance("i1"), before)
	}
	w.requireOn("id1", "i1")
	w.requireSnapshots("i1", "s1")
	w.requireLeftovers("id2", "fast/r2", "local/data", "s2")
}

func TestMoveDoesNotBeginOntoAnotherVolume(t *testing.T) {
	w := movable(t, false)
	w.must(KindEntityCreate, dataVolume("v2", "default", "id2", api.VolumeFilesystem))
	w.refused(api.Conflict, KindMoveBegin, w.moveOfInstance("id2"))
}

func TestMoveExcludesOtherChanges(t *testing.T) {
	w := movable(t, false)
	w.must(KindMoveBegin, w.moveOfInstance("id2"))
	i, second := w.instance("i1"), w.moveOfInstance("id3")
	second.ID = "second"
	for kind, body := range map[string]any{
		KindMoveBegin:       second,
		KindInstanceUpdate:  InstanceUpdate{ID: "i1", Expect: i.Hash(), Devices: i.Devices},
		KindInstanceRename:  InstanceRename{ID: "i1", Name: "c2"},
		KindInstanceDelete:  InstanceDelete{ID: "i1"},
		KindInstanceSettle:  InstanceSettle{ID: "i1", Gone: true},
		KindInstanceRebuild: InstanceRebuild{ID: "i1", Spare: "r3"},
		KindSnapshotCreate:  SnapshotCreate{ID: "s3", Parent: "v1", Name: "s3"},
		KindSnapshotDelete:  SnapshotDelete{ID: "s1"},
		KindEntityRename:    EntityRename{ID: "v1", Name: "other"},
		KindEntityCreate:    dataVolume("v2", "default", "id2", api.VolumeFilesystem),
	} {
		w.refused(api.Conflict, kind, body)
	}
	w.must(KindInstanceCreate, withVolume("i2", "c2", "default"))
	w.refused(api.InUse, KindMoveSwitch, MoveSwitch{ID: "m"})
}

func TestTryMove(t *testing.T) {
	project := func(config map[string]string) func(*world, *MoveBegin) {
		return func(w *world, b *MoveBegin) {
			w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "shop", Config: config}})
			b.Instance.Project = "shop"
		}
	}
	volume := func(target, pool string) func(*world, *MoveBegin) {
		return func(_ *world, b *MoveBegin) {
			*b = MoveBegin{Subject: "v1", Target: target, Volume: &VolumeChange{To: VolumePlace{Pool: pool, Project: "default", Name: "moved"}}}
		}
	}
	for name, c := range map[string]struct {
		change func(*world, *MoveBegin)
		want   error
	}{
		"unchanged":      {func(*world, *MoveBegin) {}, nil},
		"unknown target": {func(_ *world, b *MoveBegin) { b.Target = "gone" }, api.MemberNotFound},
		"evacuated target": {func(w *world, _ *MoveBegin) {
			w.must(KindMemberMaintenance, MemberMaintenance{ID: "id2", To: MaintenanceEvacuating})
		}, api.NotAuthorized},
		"unavailable pool": {func(w *world, _ *MoveBegin) {
			w.must(KindEntityReport, EntityReport{ID: "local", MemberID: "id2", Revision: 1, Status: EntityUnavailable})
		}, api.Unavailable},
		"shared volume": {func(w *world, _ *MoveBegin) { w.must(KindInstanceCreate, withVolume("i2", "c2", "default")) }, api.InUse},
		"volume name taken": {func(w *world, _ *MoveBegin) {
			w.must(KindEntityCreate, dataVolume("v2", "default", "id2", api.VolumeFilesystem))
		}, api.Conflict},
		"project with own volumes":   {project(map[string]string{ProjectFeatureVolumes: "true"}), nil},
		"full project":               {project(map[string]string{"limits.instances": "0"}), api.ProjectLimit},
		"project without snapshots":  {project(map[string]string{"restricted": "true", ProjectFeatureProfiles: "true"}), api.ProjectRestricted},
		"attached volume to a pool":  {volume("id1", "fast"), nil},
		"attached volume to another": {volume("id2", "local"), api.InUse},
	} {
		t.Run(name, func(t *testing.T) {
			w := movable(t, false)
			begin := w.moveOfInstance("id2")
			c.change(w, &begin)
			before := content(t, w.s.View())
			_, after, err := w.s.View().TryMove(begin)
			if !errors.Is(err, c.want) || content(t, w.s.View()) != before {
				t.Fatalf("got %v, want %v and no change", err, c.want)
			}
			if err != nil {
				return
			}
			i, _ := after.Instance("i1")
			e, err := after.VolumeFor(i, i.Devices["data"])
			if snap, _ := after.Snapshot("s2"); err != nil || e.ID != "v1" || snap.Pool != e.Pool || snap.Project != e.Project {
				t.Errorf("the volume is %+v with the snapshot %+v: %v", e, snap, err)
			}
		})
	}
}

func TestMembershipChangesDuringAMove(t *testing.T) {
	remove := func(id string) func(*world) {
		return func(w *world) {
			w.offline(id)
			w.remove(id, true)
			w.drop(id)
		}
	}
	for name, c := range map[string]struct {
		steps  int // after the beginning
		change func(*world)
		// owner is empty if the instance is gone. cleaner is the member that deletes data, if any.
		owner, cleaner string
		running        bool
	}{
		"target removed while copying":  {0, remove("id3"), "id2", "", true},
		"source removed while copying":  {0, remove("id2"), "", "id3", false},
		"target removed while starting": {1, remove("id3"), "id2", "", false},
		"source removed while starting": {1, remove("id2"), "id3", "", true},
		"target removed when done":      {2, remove("id3"), "", "", false},
		"recovered while copying":       {0, func(w *world) { w.must(KindClusterRecover, recoveryOn("id1")) }, "id2", "", false},
		"recovered when done":           {2, func(w *world) { w.must(KindClusterRecover, recoveryOn("id1")) }, "id3", "", true},
		"restored while starting":       {1, func(w *world) { w.must(KindClusterRestore, restoreBody("node1")) }, "id3", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			w := movable(t, false)
			first := w.moveOfInstance("id2") // away from the leader, which cannot be removed
			first.ID = "first"
			w.must(KindMoveBegin, first)
			w.must(KindMoveSwitch, MoveSwitch{ID: "first"})
			w.must(KindMoveClean, MoveClean{ID: "first", MemberID: "id1"})
			w.must(KindMoveClean, MoveClean{ID: "first", MemberID: "id2"})
			w.must(KindInstancePower, InstancePower{ID: "i1", Generation: 1, Running: true})
			w.must(KindMoveBegin, w.moveOfInstance("id3"))
			if c.steps > 0 {
				w.must(KindMoveSwitch, MoveSwitch{ID: "m", Generation: 1})
			}
			if c.steps > 1 {
				w.must(KindMoveFinish, MoveFinish{ID: "m", Generation: 2})
			}
			c.change(w)

			i, exists := w.s.View().Instance("i1")
			if exists != (c.owner != "") || exists && (i.MemberID != c.owner || i.Running != c.running || i.AutostartSuspended == c.running || i.Operation().Kind != "") {
				t.Errorf("the instance is %+v", i)
			}
			for _, member := range []string{"id2", "id3"} {
				m, ok := w.s.View().Move("m")
				if cleans := ok && m.Awaits(member) && len(m.Leftovers(member)) > 0; cleans != (member == c.cleaner) {
					t.Errorf("%s deletes data: %t", member, cleans)
				}
			}
		})
	}
}

func recoveryOn(member string) ClusterRecover {
	return ClusterRecover{ID: "recovery", MemberID: member, Incarnation: 2}
}

func TestProfileThatARollbackNeedsStays(t *testing.T) {
	w := movable(t, true)
	w.must(KindProfileCreate, ProfileCreate{Profile{Project: "default", Name: "web"}})
	update := w.editDevices("i1", func(map[string]map[string]string) {})
	update.Profiles = []string{"web"}
	w.must(KindInstanceUpdate, update)
	begin := w.moveOfInstance("id2")
	begin.Instance.Profiles = nil
	w.must(KindMoveBegin, begin)
	w.must(KindMoveSwitch, MoveSwitch{ID: "m"})
	w.refused(api.InUse, KindProfileRename, ProfileRename{"default", "web", "other"})
	w.refused(api.InUse, KindProfileDelete, ProfileDelete{"default", "web"})
	w.must(KindMoveFinish, MoveFinish{ID: "m", Generation: 1})
	w.must(KindProfileDelete, ProfileDelete{"default", "web"})
}

func TestLeftoversInAFailedPoolDelayNeitherOtherMovesNorItsDeletion(t *testing.T) {
	w := movable(t, false)
	begin := w.moveOfInstance("id1")
	begin.Instance.Devices["root"] = map[string]string{"type": "disk", "path": "/", "pool": "fast"}
	w.must(KindMoveBegin, begin)
	w.must(KindMoveAbort, MoveAbort{ID: "m"})
	next := w.moveOfInstance("id2")
	next.ID = "next"
	w.refused(api.Conflict, KindMoveBegin, next)
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "fast"})

	w.must(KindEntityReport, EntityReport{ID: "fast", MemberID: "id1", Revision: 1, Status: EntityUnavailable})
	w.must(KindMoveBegin, next)
	w.must(KindEntityDelete, EntityDelete{ID: "fast"})
	if _, left := w.s.View().Move("m"); left {
		t.Error("the move has outlived its pool")
	}
}

func TestTryMoveFindsAForwardThatTheSwitchWouldConflictWith(t *testing.T) {
	w := movable(t, false)
	w.must(KindEntityCreate, EntityCreate{
		ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge", AllMembers: true,
		Config: map[string]string{"ipv4.address": "10.0.0.1/24"},
	})
	w.forward("id2", "192.0.2.1")
	b := w.moveOfInstance("id2")
	b.Instance.Devices["web"] = map[string]string{"type": "proxy", "listen": "tcp:192.0.2.1:80", "connect": "tcp:127.0.0.1:80"}
	if _, _, err := w.s.View().TryMove(b); err == nil || !strings.Contains(err.Error(), "forward") {
		t.Errorf("a move to the member that has the forward: %v", err)
	}
	b.Target = "id3"
	if _, _, err := w.s.View().TryMove(b); err != nil {
		t.Errorf("a move to another member: %v", err)
	}
}
