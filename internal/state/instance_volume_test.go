package state

import (
	"slices"
	"testing"

	"incusd/api"
)

// withVolume is the command of container, with a disk device that shows the volume "data".
func withVolume(id, name, project string) InstanceCreate {
	c := container(id, name)
	c.Instance.Project = project
	c.Instance.Devices["data"] = map[string]string{"type": "disk", "pool": "local", "source": "data", "path": "/srv"}
	return c
}

func dataVolume(id, project, member, content string) EntityCreate {
	return EntityCreate{ID: id, Kind: EntityVolume, Project: project, Pool: "local", Name: "data", Type: content, MemberID: member}
}

func TestVolumeStaysWhileAContainerHasIt(t *testing.T) {
	w := host(t)
	w.refused(api.NotFound, KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
	w.must(KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	e, _ := w.s.View().Entity("v1")
	if used := w.s.View().UsedBy(e); !slices.Equal(used, []string{"/1.0/instances/c1"}) {
		t.Errorf("the volume is used by %v", used)
	}
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "v1"})
	w.must(KindInstanceDelete, InstanceDelete{ID: "i1"})
	w.must(KindEntityDelete, EntityDelete{ID: "v1"})
}

func TestContainerHasOnlyVolumesOfItsOwnMember(t *testing.T) {
	w := pair(t, 2)
	w.must(KindEntityCreate, volumeOn("far", "data", "id2"))
	w.refused(api.NotFound, KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.must(KindEntityCreate, volumeOn("near", "data", "id1"))
	w.must(KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "near"})
	w.must(KindEntityDelete, EntityDelete{ID: "far"})
}

func TestContainerCannotHaveAVolumeThatIsADisk(t *testing.T) {
	w := host(t)
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeBlock))
	w.refused(api.BadRequest, KindInstanceCreate, withVolume("i1", "c1", "default"))
}

// A project without profiles of its own uses those of the default project, which then mean its own volumes.
func TestVolumeThatAContainerHasByAProfileOfAnotherProjectStays(t *testing.T) {
	w := host(t)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web", Config: map[string]string{"features.storage.volumes": "true", "features.profiles": "false"}}})
	w.must(KindEntityCreate, dataVolume("v1", "web", "id1", api.VolumeFilesystem))
	c := withVolume("i1", "c1", "web")
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "data", Devices: map[string]map[string]string{"data": c.Instance.Devices["data"]}}})
	delete(c.Instance.Devices, "data")
	c.Instance.Profiles = []string{"data"}
	w.must(KindInstanceCreate, c)
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "v1"})
}
