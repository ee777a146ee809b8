package state

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

// takeSnapshot creates a complete snapshot whose ID is its name.
func (w *world) takeSnapshot(parent, name string) {
	w.t.Helper()
	w.must(KindSnapshotCreate, SnapshotCreate{ID: name, Parent: parent, Name: name})
	w.must(KindSnapshotSettle, SnapshotSettle{ID: name})
}

func (w *world) requireSnapshots(parent, want string) {
	w.t.Helper()
	var names []string
	for _, s := range w.s.View().Snapshots(parent) {
		names = append(names, s.Name)
	}
	if got := strings.Join(names, " "); got != want || w.s.View().SnapshotCount(parent) != len(names) {
		w.t.Fatalf("%s has the snapshots %q, counted as %d; want %q", parent, got, w.s.View().SnapshotCount(parent), want)
	}
}

func (w *world) setInstanceConfig(id string, config map[string]string) {
	w.t.Helper()
	i := w.instance(id)
	w.must(KindInstanceUpdate, InstanceUpdate{ID: id, Expect: i.Hash(), Architecture: i.Architecture, Profiles: i.Profiles, Devices: i.Devices, Config: config})
}

func TestSnapshotLifecycle(t *testing.T) {
	w := withInstance(newCluster(t))
	w.must(KindSnapshotCreate, SnapshotCreate{ID: "z", Parent: "i1", Name: "z"})
	w.requireSnapshots("i1", "")
	w.refused(api.Conflict, KindSnapshotCreate, SnapshotCreate{ID: "other", Parent: "i1", Name: "z"})
	w.refused(api.NameInvalid, KindSnapshotCreate, SnapshotCreate{ID: "other", Parent: "i1", Name: "a/b"})
	w.refused(api.BadRequest, KindSnapshotCreate, SnapshotCreate{ID: "other", Parent: "i1", Name: "b", ExpiresAt: time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -7200))})
	w.must(KindSnapshotSettle, SnapshotSettle{ID: "z"})
	w.takeSnapshot("i1", "a")
	w.must(KindInstanceRename, InstanceRename{ID: "i1", Name: "c2"})
	w.requireSnapshots("i1", "z a")

	w.refused(api.Conflict, KindSnapshotRename, SnapshotRename{ID: "z", Name: "a"})
	w.refused(api.Conflict, KindSnapshotSettle, SnapshotSettle{ID: "a", Gone: true})
	w.refused(api.PreconditionFail, KindSnapshotDelete, SnapshotDelete{ID: "a", Expired: true})
	w.must(KindSnapshotDelete, SnapshotDelete{ID: "a"})
	w.refused(api.Conflict, KindSnapshotSettle, SnapshotSettle{ID: "a"})
	w.must(KindSnapshotRename, SnapshotRename{ID: "z", Name: "a"})
	if e := w.events[0]; e.Action != "instance-snapshot-renamed" || e.Source != "/1.0/instances/c2/snapshots/a" {
		t.Errorf("event %+v", e)
	}

	restored := New()
	if err := restored.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
		t.Fatal(err)
	}
	w.s = restored
	w.requireSnapshots("i1", "a")
	w.must(KindInstanceDelete, InstanceDelete{ID: "i1"})
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Gone: true})
	if v := w.s.View(); len(v.AllSnapshots("i1")) > 0 || snapshotTable.size(v.counts) != 0 || v.counts.snapshotBytes != 0 {
		t.Errorf("snapshots have outlived their parent: %+v", v.counts)
	}
}

func TestExpiryKeepsItsOffsetFromVersion4(t *testing.T) {
	given := time.Date(2038, 3, 23, 17, 0, 0, 0, time.FixedZone("EDT", -4*3600))
	for version, want := range map[int]string{3: "2038-03-23T21:00:00Z", 4: "2038-03-23T17:00:00-04:00"} {
		tx := &transaction{readTx: readTx{version: version}}
		if got := tx.storedExpiry(given).Format(time.RFC3339); got != want {
			t.Errorf("version %d: %s, want %s", version, got, want)
		}
		if got := tx.storedExpiry(time.Time{}.In(given.Location())); got != (time.Time{}) {
			t.Errorf("version %d: never is stored as %s", version, got)
		}
	}
}

func TestOnlyTheOwnerWritesSnapshots(t *testing.T) {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	withInstance(w).must(KindEntityCreate, dataVolume("v1", "default", "id1", "filesystem"))
	for _, parent := range []string{"i1", "v1"} {
		w.takeSnapshot(parent, "of-"+parent)
		for kind, body := range map[string]any{
			KindSnapshotCreate: SnapshotCreate{ID: "s", Parent: parent, Name: "s"}, KindSnapshotAdd: SnapshotAdd{Parent: parent},
			KindSnapshotDelete: SnapshotDelete{ID: "of-" + parent}, KindSnapshotSettle: SnapshotSettle{ID: "of-" + parent},
		} {
			if res := w.proposedBy("id2", kind, body); res.Err == nil || !errors.Is(res.Err, api.NotOwner) {
				t.Errorf("%s for %s by another member: %v", kind, parent, res.Err)
			}
		}
	}
	w.refused(api.NotOwner, KindSnapshotDelete, SnapshotDelete{ID: "of-i1", Generation: 1})
}

func TestSnapshotsSurviveARestoreAndGoWithTheirMember(t *testing.T) {
	w := withInstance(newThree(t))
	for _, member := range []string{"id1", "id2"} {
		w.must(KindEntityCreate, dataVolume("on-"+member, "default", member, "filesystem"))
		w.takeSnapshot("on-"+member, member)
	}
	w.takeSnapshot("i1", "s")
	w.must(KindClusterRestore, restoreBody("node1"))
	for parent, want := range map[string]string{"i1": "s", "on-id1": "id1", "on-id2": "id2"} {
		w.requireSnapshots(parent, want)
	}
	w.must(KindMemberRemove, MemberRemove{ID: "id2", Force: true})
	w.requireSnapshots("on-id2", "")
}

func TestSnapshotFollowsARenamedProfile(t *testing.T) {
	w := host(t)
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "old"}})
	create := container("i1", "c1")
	create.Instance.Profiles = []string{"old"}
	w.must(KindInstanceCreate, create)
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	w.takeSnapshot("i1", "s")
	w.must(KindProfileRename, ProfileRename{Project: "default", Name: "old", NewName: "new"})
	if s, _ := w.s.View().Snapshot("s"); s.Instance.Profiles[0] != "new" {
		t.Errorf("the snapshot has the profiles %v", s.Instance.Profiles)
	}
}

func TestNextSnapshotName(t *testing.T) {
	w := withInstance(newCluster(t))
	for _, name := range []string{"snap9", "snap10", "snap007", "snapXY", "snap99x", "daily", "weekly", "weekly-4", "2024-012", "a3b"} {
		w.takeSnapshot("i1", name)
	}
	for pattern, want := range map[string]string{
		"snap%d": "snap11", "snap%dx": "snap100x", "new%d": "new0", "new": "new", "daily": "daily-0", "weekly": "weekly-5", "2024-01%d": "2024-013", "a%db": "a4b", "%d": "0",
	} {
		if got := w.s.View().NextSnapshotName("i1", pattern); got != want {
			t.Errorf("%s yields %s, want %s", pattern, got, want)
		}
	}
}

func TestSnapshotCostDoesNotGrowUpToTheLimit(t *testing.T) {
	w := withInstance(newCluster(t))
	n := 0
	create := func() {
		n++
		w.must(KindSnapshotCreate, SnapshotCreate{ID: fmt.Sprint(n), Parent: "i1", Pattern: "snap%d"})
		w.must(KindSnapshotSettle, SnapshotSettle{ID: fmt.Sprint(n)})
	}
	early := testing.AllocsPerRun(10, create)
	bulk := make([]Snapshot, MaxSnapshots-22)
	for i := range bulk {
		bulk[i] = Snapshot{ID: fmt.Sprint("b", i), Name: fmt.Sprint("snap", i+11), Instance: &InstanceSnapshot{}}
	}
	for _, body := range SnapshotBatches(SnapshotAdd{Parent: "i1"}, bulk) {
		w.must(KindSnapshotAdd, body)
	}
	if late := testing.AllocsPerRun(10, create); late > 2*early {
		t.Errorf("an early snapshot takes %.0f allocations, and a late one %.0f", early, late)
	}
	for i, s := range w.s.View().Snapshots("i1") {
		if s.Name != fmt.Sprint("snap", i) {
			t.Fatalf("snapshot %d is %s", i, s.Name)
		}
	}
	w.refused(api.TooMany, KindSnapshotCreate, SnapshotCreate{ID: "last", Parent: "i1", Name: "last"})
}

func TestSnapshotsObeyTheProjectsRules(t *testing.T) {
	w := newTenant(t, map[string]string{"restricted": "true", "limits.disk": "3GiB"})
	w.must(KindEntityCreate, volume("local", "v", "1GiB"))
	third := SnapshotCreate{ID: "c", Parent: "v", Name: "c"}
	w.refused(api.ProjectRestricted, KindSnapshotCreate, third)
	w.must(KindProjectUpdate, w.set(map[string]string{"restricted.snapshots": "allow"}))
	w.takeSnapshot("v", "a")
	w.takeSnapshot("v", "b")
	w.refused(api.ProjectLimit, KindSnapshotCreate, third)
	w.refused(api.ProjectLimit, KindSnapshotAdd, SnapshotAdd{Parent: "v", Snapshots: []Snapshot{{ID: "c", Name: "c", Phase: SnapshotCreated}}})
	w.refused(api.ProjectLimit, KindEntityCreate, volume("local", "more", "1MiB"))
	w.refused(api.ProjectLimit, KindProjectUpdate, w.set(map[string]string{"limits.disk.pool.local": "2GiB"}))
	w.must(KindSnapshotDelete, SnapshotDelete{ID: "a"})
	w.refused(api.ProjectLimit, KindSnapshotCreate, third) // the data is still there
	w.must(KindSnapshotSettle, SnapshotSettle{ID: "a", Gone: true})
	w.must(KindSnapshotCreate, third)
}

func TestCopiedSnapshotCountsWithItsOwnSize(t *testing.T) {
	w := newTenant(t, map[string]string{"limits.disk": "3GiB"})
	w.must(KindEntityCreate, volume("local", "v", "16MiB"))
	add := func(id string) SnapshotAdd {
		return SnapshotAdd{Parent: "v", Snapshots: []Snapshot{{ID: id, Name: id, Phase: SnapshotCreated, Size: 2 << 30}}}
	}
	w.must(KindSnapshotAdd, add("a"))
	w.refused(api.ProjectLimit, KindSnapshotAdd, add("b"))
}

func TestScheduledRunIsTakenOnce(t *testing.T) {
	w := withInstance(newCluster(t))
	w.setInstanceConfig("i1", map[string]string{"snapshots.schedule": "@daily"})
	if rows := w.s.View().SnapshotSchedules(); len(rows) != 0 {
		t.Fatalf("the schedule of a stopped instance is in force: %+v", rows[0])
	}
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true})
	run := SnapshotCreate{ID: "a", Parent: "i1", Pattern: "snap%d", Run: w.now.Add(time.Hour), LastRun: w.s.View().SnapshotSchedules()[0].LastRun}
	w.must(KindSnapshotCreate, run)
	run.ID = "b"
	w.refused(api.PreconditionFail, KindSnapshotCreate, run)
	w.must(KindSnapshotSettle, SnapshotSettle{ID: "a", Gone: true}) // it has failed, so it is still due
	w.must(KindSnapshotCreate, run)
	w.must(KindSnapshotSettle, SnapshotSettle{ID: "b"})
	run.ID = "c"
	w.refused(api.PreconditionFail, KindSnapshotCreate, run)
}

func TestStoredScheduleComesIntoForceWithTheUpgrade(t *testing.T) {
	w := withInstance(clusterAtVersion(t, 2))
	w.setInstanceConfig("i1", map[string]string{"snapshots.schedule": "@daily", "snapshots.schedule.stopped": "true"})
	before := len(w.s.View().SnapshotSchedules())
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 3, Members: []string{"id1"}})
	if after := len(w.s.View().SnapshotSchedules()); before != 0 || after != 1 {
		t.Errorf("%d schedules before the upgrade, and %d after it", before, after)
	}
}

func TestLateSwitchDoesNotFollowAnAbortedRestore(t *testing.T) {
	w := withInstance(newCluster(t))
	i := w.instance("i1")
	body := InstanceRestore{ID: "i1", Spare: "r2", Update: InstanceUpdate{Expect: i.Hash(), Description: "then", Profiles: i.Profiles, Devices: i.Devices}}
	w.must(KindInstanceRestore, body)
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i1", Abort: true})
	body.Switch = true
	w.refused(api.Conflict, KindInstanceRestore, body)
	if i := w.instance("i1"); i.Root() != "i1" || i.Description != "" {
		t.Errorf("the instance has changed: %+v", i)
	}
}
