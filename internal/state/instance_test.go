package state

import (
	"testing"

	"incusd/api"
)

// container is the command that makes a container on the first member, with a root disk on the pool "local".
func container(id, name string) InstanceCreate {
	return InstanceCreate{Instance: Instance{
		ID: id, Project: "default", Name: name, MemberID: "id1", Architecture: "x86_64", Profiles: []string{"default"},
		Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local"}},
	}}
}

// host is a cluster with the pool "local".
func host(t *testing.T) *world {
	w := newCluster(t)
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	return w
}

func TestInstanceIsCompleteOrItsNameIsFree(t *testing.T) {
	w := host(t)
	w.must(KindInstanceCreate, container("i1", "c1"))
	w.refused(api.Conflict, KindInstanceCreate, container("i2", "c1"))
	w.refused(api.Conflict, KindInstancePower, InstancePower{ID: "i1", Running: true}) // it is still being made
	w.must(KindInstanceDelete, InstanceDelete{ID: "i1"})                               // which was cut off
	w.must(KindInstanceCreate, container("i2", "c1"))
	w.refused(api.Conflict, KindInstanceSettle, InstanceSettle{ID: "i1"})
	for range 2 {
		w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Gone: true})
		w.must(KindInstanceSettle, InstanceSettle{ID: "i2", Image: "fp", Config: map[string]string{"volatile.base_image": "fp"}})
	}
	v := w.s.View()
	if i, ok := v.InstanceNamed("default", "c1"); !ok || i.ID != "i2" || i.Phase != InstanceCreated || i.Image != "fp" || len(v.InstancesOn("id1")) != 1 {
		t.Errorf("the instance is %+v", i)
	}
	w.must(KindInstancePower, InstancePower{ID: "i2", Running: true, Event: "started"})
	w.refused(api.BadRequest, KindInstanceDelete, InstanceDelete{ID: "i2"})
	w.refused(api.BadRequest, KindInstanceRename, InstanceRename{ID: "i2", Name: "c2"})
	w.must(KindInstancePower, InstancePower{ID: "i2", Event: "stopped"})
	w.must(KindInstanceRename, InstanceRename{ID: "i2", Name: "c2"})
	w.refused(api.NameInvalid, KindInstanceRename, InstanceRename{ID: "i2", Name: "7"})
}

func TestInstanceDependenciesCannotBeDeleted(t *testing.T) {
	w := host(t)
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "web"}})
	c := container("i1", "c1")
	c.Instance.Profiles = []string{"default", "web"}
	w.must(KindInstanceCreate, c)
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	w.refused(api.InUse, KindProfileDelete, ProfileDelete{Project: "default", Name: "web"})
	w.refused(api.InUse, KindEntityDelete, EntityDelete{ID: "p1"})
	w.refused(api.NotFound, KindInstanceCreate, func() InstanceCreate { c := container("i2", "c2"); c.Instance.Profiles = []string{"gone"}; return c }())
	w.must(KindInstanceDelete, InstanceDelete{ID: "i1"})
	w.must(KindProfileDelete, ProfileDelete{Project: "default", Name: "web"})
}

func TestLaterProfilesAndTheInstanceItselfTakePrecedence(t *testing.T) {
	w := host(t)
	nic := func(parent string) map[string]map[string]string {
		return map[string]map[string]string{"eth0": {"type": "nic", "nictype": "macvlan", "parent": parent}}
	}
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "a", Config: map[string]string{"user.a": "a", "user.b": "a"}, Devices: nic("eth1")}})
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "b", Config: map[string]string{"user.b": "b", "user.c": "b"}, Devices: nic("eth2")}})
	c := container("i1", "c1")
	c.Instance.Profiles, c.Instance.Config = []string{"a", "b"}, map[string]string{"user.c": "own"}
	w.must(KindInstanceCreate, c)
	i, _ := w.s.View().Instance("i1")
	config, devices := w.s.View().Expand(i)
	if config["user.a"] != "a" || config["user.b"] != "b" || config["user.c"] != "own" || devices["eth0"]["parent"] != "eth2" || devices["root"]["pool"] != "local" {
		t.Errorf("%v, %v", config, devices)
	}
}
