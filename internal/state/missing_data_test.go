package state

import (
	"strings"
	"testing"

	"incusd/api"
)

// restoredWithVolumes returns a cluster that was restored as node1. c1 was on node1, and c2 and c3 on node2. Each of the two
// members had a volume "data", which its instances attach.
func restoredWithVolumes(t *testing.T) *world {
	w := withOverlay(t)
	for _, member := range []string{"id1", "id2"} {
		w.must(KindEntityCreate, EntityCreate{
			ID: "v-" + member, Kind: EntityVolume, Project: "default", Pool: "local", Name: "data", Type: "filesystem", MemberID: member,
			Config: map[string]string{"size": "100MiB"},
		})
		w.made("v-"+member, member, 1)
	}
	for n, member := range []string{"id1", "id2", "id2"} {
		b := onBridge(n+1, member)
		b.Instance.Devices["data"] = map[string]string{"type": "disk", "pool": "local", "source": "data/sub", "path": "/data"}
		w.must(KindInstanceCreate, b)
		w.must(KindInstanceSettle, InstanceSettle{ID: b.Instance.ID, Start: true})
	}
	w.launchOnBridge(4, "id2")
	w.takeSnapshot("i1", "before")
	w.takeSnapshot("i2", "old")
	w.forward("id2", "192.0.2.1", "tcp 80 "+w.endpoint("i2").IPv4)
	w.forward("id2", "192.0.2.2", "tcp 80 "+w.endpoint("i4").IPv4)
	w.must(KindClusterRestore, restoreBody("node1"))
	return w
}

func (w *world) requireWithoutData(want string) {
	w.t.Helper()
	var got []string
	for _, p := range w.s.View().RecordsWithoutData() {
		got = append(got, p.Name+"@"+p.MemberID)
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("these records lack data: %q, want %q", got, want)
	}
}

func (w *world) reportData(findings ...DataFinding) {
	w.t.Helper()
	for n := range findings {
		findings[n].Pool = "local"
	}
	w.must(KindDataReport, DataReport{MemberID: "idR", Findings: findings})
}

func TestReportMarksAndUnmarksOnlyCurrentRecords(t *testing.T) {
	w := restoredWithVolumes(t)
	const absent = "c2@id2 c3@id2 c4@id2"
	w.reportData(
		DataFinding{ID: "i1", Generation: 0, Root: "i1", Missing: true},
		DataFinding{ID: "i1", Generation: 1, Root: "other", Missing: true},
		DataFinding{ID: "old", Root: "i2", Missing: true},
	)
	w.requireWithoutData("data@id2 " + absent)
	w.requireSnapshots("i2", "old")

	w.reportData(DataFinding{ID: "v-id1", Missing: true})
	w.refused(api.NoData, KindSnapshotCreate, SnapshotCreate{ID: "s", Parent: "i1", Generation: 1, Name: "s"})
	w.refused(api.NoData, KindSnapshotCreate, SnapshotCreate{ID: "s", Parent: "v-id1", Name: "s"})
	w.must(KindEntityReport, EntityReport{ID: "v-id1", MemberID: "idR", Revision: 1, Status: EntityCreated})
	if err := w.s.View().CheckStartable("i1"); !strings.Contains(api.AsError(err).Hint, "incus storage volume import local FILE data") {
		t.Errorf("start: %v", err)
	}

	w.reportData(DataFinding{ID: "v-id1"}, DataFinding{ID: "before", Generation: 1, Root: "i1", Missing: true})
	w.requireWithoutData("data@id2 " + absent)
	w.requireSnapshots("i1", "")
}

func TestClaimIncludesAttachedRecordsAndTheirForwards(t *testing.T) {
	w := restoredWithVolumes(t)
	address := w.endpoint("i2").IPv4
	w.refused(api.Conflict, KindDataClaim, DataClaim{ID: "i1", MemberID: "idR", Root: "new"})
	w.must(KindDataClaim, DataClaim{ID: "i2", MemberID: "idR", Root: "new"})
	w.requireWithoutData("data-node2@idR c2@idR c3@idR c4@id2")
	w.requireSnapshots("i2", "")
	w.requireForwards("192.0.2.1@idR 192.0.2.2@id2")
	for id, source := range map[string]string{"i1": "data/sub", "i2": "data-node2/sub", "i3": "data-node2/sub"} {
		if i := w.instance(id); i.Devices["data"]["source"] != source || i.Generation != 1 {
			t.Errorf("%s has the generation %d and the disk %v", id, i.Generation, i.Devices["data"])
		}
	}

	w.refused(api.NotOwner, KindDataRefill, DataRefill{ID: "i2", Root: "new"})
	w.must(KindDataRefill, DataRefill{ID: "i2", Generation: 1, Root: "new"})
	w.refused(api.Conflict, KindDataRefill, DataRefill{ID: "i2", Generation: 1, Root: "new"})
	if i, e := w.instance("i2"), w.endpoint("i2"); i.Root() != "new" || !i.Running || e.IPv4 != address || e.MemberID != "idR" {
		t.Errorf("the instance is %+v with %+v", i, e)
	}
	w.requireWithoutData("data-node2@idR c3@idR c4@id2")
}

func TestAbortedRefillCannotComplete(t *testing.T) {
	w := restoredWithVolumes(t)
	w.must(KindDataClaim, DataClaim{ID: "i4", MemberID: "idR", Root: "new"})
	w.refused(api.Conflict, KindDataClaim, DataClaim{ID: "i4", MemberID: "idR", Root: "newer"})
	w.must(KindInstanceRebuild, InstanceRebuild{ID: "i4", Generation: 1, Abort: true})
	w.refused(api.Conflict, KindDataRefill, DataRefill{ID: "i4", Generation: 1, Root: "new"})
	if !w.s.View().LacksData("i4") {
		t.Error("the instance has data")
	}
}

func TestOnlyAnAdministratorClaimsARecord(t *testing.T) {
	w := restoredWithVolumes(t)
	w.reportData(DataFinding{ID: "v-id1", Missing: true})
	tenant := &principal{certificate: &Certificate{Restricted: true, Projects: []string{"default"}}}
	otherTenant := &principal{certificate: &Certificate{Restricted: true, Projects: []string{"other"}}}
	for _, test := range []struct {
		by      *principal
		id      string
		allowed bool
	}{{tenant, "v-id1", true}, {otherTenant, "v-id1", false}, {tenant, "v-id2", false}, {&principal{admin: true}, "v-id2", true}} {
		if err := authorizeDataClaim(w.s.View().read(), test.by, &DataClaim{ID: test.id, MemberID: "idR"}); (err == nil) != test.allowed {
			t.Errorf("claim of %s by %+v: %v", test.id, test.by.certificate, err)
		}
	}
}
