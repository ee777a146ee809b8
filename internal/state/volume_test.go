package state

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// pair returns a cluster with node1, node2 and the pool "local". Its members know only commands up to that version.
func pair(t *testing.T, version int) *world {
	t.Helper()
	w := clusterAtVersion(t, version)
	w.must(KindEntityCreate, EntityCreate{ID: "p", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.grow("id2", "node2")
	return w
}

// volumeOn returns a command that makes a volume on the pool "local".
func volumeOn(id, name, member string) EntityCreate {
	return EntityCreate{ID: id, Kind: EntityVolume, Project: "default", Pool: "local", Name: name, Type: "filesystem", MemberID: member}
}

// volumes returns the IDs of the volumes of that name.
func (w *world) volumes(name string) string {
	var ids []string
	for _, e := range w.s.View().Volumes("local", "default", name) {
		ids = append(ids, e.ID)
	}
	return strings.Join(ids, " ")
}

func TestEachMemberHasItsOwnVolumeOfAName(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("b", "images", "id2"))
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	if got := w.volumes("images"); got != "a b" {
		t.Errorf("volumes %q, want that of the first member, then that of the second", got)
	}
	w.says(api.Conflict, `Storage volume "images" already exists`, KindEntityCreate, volumeOn("c", "images", "id2"))
	w.refused(api.MemberNotFound, KindEntityCreate, volumeOn("c", "images", ""))

	w.must(KindEntityCreate, volumeOn("c", "backups", "id1"))
	w.says(api.Conflict, `Storage volume "images" already exists`, KindEntityRename, EntityRename{ID: "c", Name: "images"})
	w.must(KindEntityRename, EntityRename{ID: "b", Name: "backups"}) // only the other member has a volume of that name
	w.must(KindEntityRename, EntityRename{ID: "c", Name: "logs"})
	w.must(KindEntityDelete, EntityDelete{ID: "a"})
	if got := []string{w.volumes("images"), w.volumes("backups"), w.volumes("logs")}; !slices.Equal(got, []string{"", "b", "c"}) {
		t.Errorf("images, backups and logs are %q", got)
	}
}

func TestFailedVolumeIsRetriedOnItsOwnMemberOnly(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.must(KindEntityReport, EntityReport{ID: "a", MemberID: "id1", Revision: 1, Status: EntityErrored, Reason: "full"})
	if e := w.entity(w.must(KindEntityCreate, volumeOn("b", "images", "id2"))); e.ID != "b" {
		t.Errorf("for another member, %s is tried again", e.ID)
	}
	if e := w.entity(w.must(KindEntityCreate, volumeOn("c", "images", "id1"))); e.ID != "a" || e.Members["id1"].Status != EntityPending {
		t.Errorf("%+v", e)
	}
}

func TestVolumeNamesAreUniqueInTheClusterWhileAMemberRunsAnOlderBuild(t *testing.T) {
	t.Parallel()
	w := pair(t, 1)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.says(api.Conflict, `Storage volume "images" already exists`, KindEntityCreate, volumeOn("b", "images", "id2"))
	w.must(KindEntityCreate, volumeOn("b", "backups", "id2"))
	w.says(api.Conflict, `Storage volume "images" already exists`, KindEntityRename, EntityRename{ID: "b", Name: "images"})
	w.must(KindEntityDelete, EntityDelete{ID: "a"})
	w.must(KindEntityRename, EntityRename{ID: "b", Name: "images"})
	if got := w.volumes("images"); got != "b" {
		t.Errorf("volumes %q", got)
	}
}

func TestVolumesOfOneNameSurviveASnapshotAndGoWithTheirMember(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.must(KindEntityCreate, volumeOn("b", "images", "id2"))
	var saved bytes.Buffer
	if err := w.s.View().Persist(&saved); err != nil {
		t.Fatal(err)
	}
	if err := w.s.Restore(&saved); err != nil {
		t.Fatal(err)
	}
	if got := w.volumes("images"); got != "a b" {
		t.Errorf("volumes %q", got)
	}
	w.says(api.Conflict, `Storage volume "images" already exists`, KindEntityCreate, volumeOn("c", "images", "id2"))
	w.offline("id2")
	w.drop("id2")
	if got := w.volumes("images"); got != "a" {
		t.Errorf("without node2: %q", got)
	}
}

func TestDeletedVolumeIsShownWhereItCouldNotBeRemoved(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.must(KindEntityCreate, volumeOn("b", "images", "id2"))
	w.must(KindEntityDelete, EntityDelete{ID: "a"})
	if got := w.volumes("images"); got != "b" {
		t.Errorf("volumes %q", got)
	}
	w.must(KindEntityReport, EntityReport{ID: "a", MemberID: "id1", Revision: 2, Status: EntityErrored, Reason: "busy"})
	if got := w.volumes("images"); got != "a b" {
		t.Errorf("volumes %q, and node1 still has the data of a", got)
	}
	w.must(KindEntityCreate, volumeOn("c", "images", "id1"))
	if got := w.volumes("images"); got != "c b" {
		t.Errorf("volumes %q, and c has taken the name", got)
	}
}

func TestUsersAndEventsOfVolumesNameTheMember(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web", Config: map[string]string{ProjectFeatureVolumes: "true"}}})
	create := volumeOn("a", "images", "id2")
	create.Project = "web"
	w.must(KindEntityCreate, create)
	if e := w.events[0]; e.Source != "/1.0/storage-pools/local/volumes/custom/images?project=web" || e.Context["location"] != "node2" || e.Context["type"] != "custom" {
		t.Errorf("%+v", e)
	}
	const url = "/1.0/storage-pools/local/volumes/custom/images?project=web&target=node2"
	if got := w.s.View().UsedBy(w.pool("local")); !slices.Equal(got, []string{url}) {
		t.Errorf("the pool is used by %v", got)
	}
	if got := w.s.View().ProjectUsedBy("web"); !slices.Equal(got, []string{url}) {
		t.Errorf("the project has %v", got)
	}
	w.must(KindEntityRename, EntityRename{ID: "a", Name: "logs"})
	if e := w.events[0]; e.Context["location"] != "node2" || e.Context["old_name"] != "images" {
		t.Errorf("%+v", e)
	}
}

func TestProfileUsesTheVolumesOfItsNameOnAllMembers(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.must(KindEntityCreate, volumeOn("b", "images", "id2"))
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "p", Devices: map[string]map[string]string{
		"data": {"type": "disk", "pool": "local", "source": "images", "path": "/srv"},
	}}})
	for _, id := range []string{"a", "b"} { // an instance may start on either member
		w.says(api.InUse, "The storage volume is currently in use", KindEntityDelete, EntityDelete{ID: id})
	}
}

func TestFailedVolumeRenameIsRolledBackRegardlessOfOtherMembers(t *testing.T) {
	t.Parallel()
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("a", "images", "id1"))
	w.made("a", "id1", 1)
	w.must(KindEntityRename, EntityRename{ID: "a", Name: "logs"})
	w.must(KindEntityCreate, volumeOn("b", "images", "id2"))
	w.must(KindEntityReport, EntityReport{ID: "a", MemberID: "id1", Revision: 2, Status: EntityErrored, Reason: "busy"})
	if got := w.volumes("images"); got != "a b" {
		t.Errorf("volumes %q", got)
	}
}
