package state

import (
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/collect"
)

// diskIn returns a profile that has the volume "data", or a directory of it.
func diskIn(project, name, source string) ProfileCreate {
	return ProfileCreate{Profile: Profile{Project: project, Name: name, Devices: map[string]map[string]string{
		"data": {"type": "disk", "pool": "local", "source": source, "path": "/srv"},
		"host": {"type": "disk", "source": "data", "path": "/host"}, // a directory of the machine
	}}}
}

// sourceIn returns what the disk of a profile shows.
func (w *world) sourceIn(profile string) string {
	w.t.Helper()
	p, _ := w.s.View().Profile("default", profile)
	if got := p.Devices["host"]["source"]; got != "data" {
		w.t.Errorf("the folder of the machine is %q", got)
	}
	return p.Devices["data"]["source"]
}

func TestProfilesAndInstancesFollowAVolumeToItsNewName(t *testing.T) {
	w := host(t)
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
	w.made("v1", "id1", 1)
	w.must(KindProfileCreate, diskIn("default", "p", "data/logs"))
	w.must(KindInstanceCreate, withVolume("i1", "c1", "default"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})

	w.must(KindEntityRename, EntityRename{ID: "v1", Name: "files"})
	i, _ := w.s.View().Instance("i1")
	if got := w.sourceIn("p"); got != "files/logs" || i.Devices["data"]["source"] != "files" {
		t.Errorf("the profile has %q, the instance %v", got, i.Devices)
	}
	e, _ := w.s.View().Entity("v1")
	w.must(KindEntityReport, EntityReport{ID: "v1", MemberID: "id1", Revision: e.Revision, Status: EntityErrored, Reason: "busy"})
	i, _ = w.s.View().Instance("i1")
	if got := w.sourceIn("p"); got != "data/logs" || i.Devices["data"]["source"] != "data" {
		t.Errorf("after the member could not rename it, the profile has %q, the instance %v", got, i.Devices)
	}
}

func TestVolumeKeepsItsNameWhileItsUsersCannotFollow(t *testing.T) {
	rename := EntityRename{ID: "v1", Name: "files"}
	for name, prepare := range map[string]func(w *world){
		"an instance runs": func(w *world) {
			w.must(KindInstanceCreate, withVolume("i1", "c1", "default"))
			w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
			w.must(KindInstancePower, InstancePower{ID: "i1", Running: true})
		},
		"another member has one of that name": func(w *world) {
			w.must(KindProfileCreate, diskIn("default", "p", "data"))
			w.must(KindEntityCreate, dataVolume("v2", "default", "id2", api.VolumeFilesystem))
		},
		"another project has one of that name": func(w *world) {
			w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "web", Config: map[string]string{ProjectFeatureVolumes: "true"}}})
			w.must(KindEntityCreate, dataVolume("v2", "web", "id1", api.VolumeFilesystem))
			w.must(KindProfileCreate, diskIn("default", "p", "data"))
			c := container("i1", "c1")
			c.Instance.Project, c.Instance.Profiles = "web", []string{"p"}
			w.must(KindInstanceCreate, c)
		},
		"another profile means the new name": func(w *world) {
			w.must(KindProfileCreate, diskIn("default", "p", "data"))
			w.must(KindProfileCreate, diskIn("default", "q", "files"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := pair(t, 2)
			w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
			prepare(w)
			w.says(api.InUse, "The storage volume is currently in use", KindEntityRename, rename)
		})
	}
}

func TestOtherUsersOfAVolumeAreFoundWithoutExaminingUnrelatedInstances(t *testing.T) {
	w := host(t)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "own", Config: map[string]string{ProjectFeatureVolumes: "true"}}})
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "heir", Config: map[string]string{ProjectFeatureVolumes: "false"}}})
	w.must(KindEntityCreate, dataVolume("v1", "default", "id1", api.VolumeFilesystem))
	w.must(KindEntityCreate, dataVolume("v2", "own", "id1", api.VolumeFilesystem))
	w.must(KindProfileCreate, diskIn("default", "p", "data/logs"))
	for _, project := range []string{"default", "heir", "own"} {
		both, inheriting := withVolume(project+"1", "c1", project), container(project+"2", "c2")
		both.Instance.Profiles = []string{"p"}
		inheriting.Instance.Project, inheriting.Instance.Profiles = project, []string{"p"}
		w.must(KindInstanceCreate, both)
		w.must(KindInstanceCreate, inheriting)
		w.must(KindInstanceCreate, withVolume(project+"3", "c3", project))
	}
	users := func(id string) string {
		volume, _ := w.s.View().Entity(id)
		return strings.Join(collect.Map(w.s.View().OtherUsers(volume, "default1"), func(i *Instance) string { return i.ID }), " ")
	}
	for id, want := range map[string]string{"v1": "default2 default3 heir1 heir2 heir3", "v2": "own1 own2 own3"} {
		if got := users(id); got != want {
			t.Errorf("the users of %s are %q, want %q", id, got, want)
		}
	}
	before := testing.AllocsPerRun(10, func() { users("v1") })
	for n := range 1000 {
		name := fmt.Sprint("unrelated", n)
		w.must(KindInstanceCreate, container(name, name))
	}
	if after := testing.AllocsPerRun(10, func() { users("v1") }); after > 2*before {
		t.Errorf("1,000 other instances raise the allocations from %v to %v", before, after)
	}
}
