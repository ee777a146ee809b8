package state

import (
	"strings"
	"testing"
	"time"
)

func (w *world) setDefaultProfile(settings ...string) {
	w.t.Helper()
	old, _ := findProfile(w.s.View().txn, "default", "default")
	next := *old
	next.Config = withSettings(nil, settings)
	w.must(KindProfileUpdate, ProfileUpdate{Profile: next, Expect: old.Hash()})
}

// withOwnKeys returns the command that replaces the keys of i1.
func (w *world) withOwnKeys(settings ...string) InstanceUpdate {
	update := w.editDevices("i1", func(map[string]map[string]string) {})
	update.Config, update.Profiles = withSettings(nil, settings), []string{"default"}
	return update
}

// requireInterval checks the replication of an instance; zero means that there is none.
func (w *world) requireInterval(id string, want time.Duration) {
	w.t.Helper()
	var got time.Duration
	if r, ok := w.s.View().Replication(id); ok {
		got = r.Interval
	}
	if got != want {
		w.t.Fatalf("%s is replicated every %s, want %s", id, got, want)
	}
}

func (w *world) requireUnreplicated(id, why string) {
	w.t.Helper()
	w.requireInterval(id, 0)
	if got := w.s.View().WhyUnreplicated(w.instance(id)); !strings.Contains(got, why) {
		w.t.Errorf("%s has no replica because %q, want %q", id, got, why)
	}
}

func withDefaultProfile(c InstanceCreate) InstanceCreate {
	c.Instance.Profiles = []string{"default"}
	return c
}

const autoFailover = ReplicationFailover + "=auto"

func TestFailoverAloneKeepsAReplicaAtTheDefaultInterval(t *testing.T) {
	w := replicated(t)
	w.must(KindInstanceUpdate, w.withOwnKeys(autoFailover, ReplicationInterval+"=30s"))
	w.requireInterval("i1", 30*time.Second)
	w.must(KindInstanceUpdate, w.withOwnKeys(autoFailover))
	w.requireInterval("i1", time.Minute)
	w.setDefaultProfile(autoFailover)
	w.must(KindInstanceUpdate, w.withOwnKeys())
	w.requireRoles("id1", "id2", true)
	w.must(KindInstanceUpdate, w.withOwnKeys(ReplicationFailover+"=manual"))
	w.requireInterval("i1", 0)
	if why := w.s.View().WhyUnreplicated(w.instance("i1")); why != "" {
		t.Errorf("an instance that has opted out is reported: %s", why)
	}
}

func TestDefaultIntervalFollowsTheRestrictionOfTheProject(t *testing.T) {
	w := movable(t, true)
	w.must(KindInstanceUpdate, w.withOwnKeys(autoFailover))
	for _, step := range []struct {
		setting string
		want    time.Duration
	}{
		{restrictedInterval + "=5m", time.Minute}, {"restricted=true", 5 * time.Minute}, {restrictedInterval + "=10s", time.Minute},
	} {
		w.must(KindProjectUpdate, w.projectUpdate("default", step.setting))
		w.requireInterval("i1", step.want)
	}
}

func TestProfileWithFailoverAdmitsInstancesThatCannotBeProtected(t *testing.T) {
	w := movable(t, true)
	w.must(KindInstanceUpdate, w.withOwnKeys())
	w.must(KindInstanceCreate, withDefaultProfile(withVolume("i2", "sharer", "default")))
	w.setDefaultProfile(autoFailover)
	w.requireUnreplicated("i1", "shares the storage volume data")
	w.requireUnreplicated("i2", "shares the storage volume data")
	if problems := w.s.View().FailoverProblems(w.now); len(problems) != 1 || problems[0].Entity != "i1" {
		t.Errorf("the problems are %+v, want one of the running instance", problems)
	}
	w.rejectedWith("cannot share", KindInstanceUpdate, w.withOwnKeys(autoFailover))

	job := withDefaultProfile(container("i3", "job"))
	job.Instance.Ephemeral = true
	w.must(KindInstanceCreate, job)
	w.requireUnreplicated("i3", "ephemeral")

	hostPath := map[string]string{"type": "disk", "source": "/srv", "path": "/mnt"}
	escaping := withDefaultProfile(container("i4", "escaping"))
	escaping.Instance.Devices["host"] = hostPath
	w.must(KindInstanceCreate, escaping)
	r, ok := w.s.View().Replication("i4")
	if !ok || !strings.Contains(w.s.View().Ineligibility(r), `disk "host"`) || w.s.View().MayArm(r) {
		t.Errorf("the replication of an instance with a host path is %+v", r)
	}
}

func TestNoChangeEndsTheProtectionOfARunningContainerAsASideEffect(t *testing.T) {
	for _, running := range []bool{true, false} {
		w := movable(t, running)
		w.setDefaultProfile(autoFailover)
		w.must(KindInstanceUpdate, w.withOwnKeys())
		w.rejectedWith("cannot share", KindInstanceCreate, withDefaultProfile(withVolume("i2", "sharer", "default")))
		if update := w.withOwnKeys("raw.lxc=lxc.net.1.type=empty"); running {
			w.rejectedWith("cannot have automatic failover", KindInstanceUpdate, update)
		} else {
			w.must(KindInstanceUpdate, update)
		}
	}
}

func TestOptionalReplicaWaitsForRoomInTheProject(t *testing.T) {
	w := clusterAtVersion(t, CommandVersion)
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.must(KindProjectUpdate, w.projectUpdate("default", "limits.disk=15GiB"))
	w.setDefaultProfile(autoFailover)
	large := withDefaultProfile(container("i1", "c1"))
	large.Instance.Devices["root"]["size"] = "10GiB"
	w.must(KindInstanceCreate, large)
	w.requireUnreplicated("i1", "limits")
	w.must(KindProjectUpdate, w.projectUpdate("default", "limits.disk=20GiB"))
	w.requireInterval("i1", time.Minute)
}

func TestUpgradeGivesAReplicaToAnInstanceWithFailoverAlone(t *testing.T) {
	w := clusterAtVersion(t, 5)
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.setDefaultProfile(autoFailover)
	w.rejectedWith("without a replica", KindInstanceCreate, withDefaultProfile(container("i1", "c1")))
	w.must(KindInstanceRecover, InstanceRecover{Instance: withDefaultProfile(container("i1", "c1")).Instance})
	w.requireInterval("i1", 0)
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 6, Members: []string{"id1"}})
	w.requireInterval("i1", time.Minute)
}

func TestContainerThatWasStartedWithRawLXCIsNotProtectedBeforeItsRestart(t *testing.T) {
	w := movable(t, false)
	w.setDefaultProfile(autoFailover)
	start := func(event string) {
		w.must(KindInstancePower, InstancePower{ID: "i1", Generation: w.instance("i1").Generation, Running: true, Event: event})
	}
	w.must(KindInstanceUpdate, w.withOwnKeys("raw.lxc=lxc.net.1.type=empty"))
	start("started")
	w.must(KindInstanceUpdate, w.withOwnKeys())
	w.must(KindInstanceUpdate, w.withOwnKeys("user.note=1"))
	if got := w.replication().Protection.Escape; got != escapeFormerRawLXC {
		t.Errorf("before the restart, the escape is %q", got)
	}
	start("restarted")
	if got := w.replication().Protection.Escape; got != "" {
		t.Errorf("after the restart, the escape is %q", got)
	}
}

func TestOptionalReplicaBeginsWhenTheVolumeIsNoLongerShared(t *testing.T) {
	for name, leave := range map[string]func(*world){
		"deleted": func(w *world) { w.must(KindInstanceDelete, InstanceDelete{ID: "i2"}) },
		"detached": func(w *world) {
			w.must(KindInstanceUpdate, w.editDevices("i2", func(devices map[string]map[string]string) { delete(devices, "data") }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := movable(t, true)
			w.must(KindInstanceUpdate, w.withOwnKeys())
			w.must(KindInstanceCreate, withVolume("i2", "sharer", "default"))
			w.must(KindInstanceSettle, InstanceSettle{ID: "i2"})
			w.setDefaultProfile(autoFailover)
			w.requireUnreplicated("i1", "shares")
			leave(w)
			w.requireInterval("i1", time.Minute)
		})
	}
}
