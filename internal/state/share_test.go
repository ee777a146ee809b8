package state

import (
	"fmt"
	"testing"

	"incusd/api"
)

// inProject returns the creation of an instance in another project.
func inProject(project string, b InstanceCreate) InstanceCreate {
	b.Instance.Project = project
	return b
}

func TestRestrictedProjectGetsAShareOfEachTable(t *testing.T) {
	image := func(n int) Image { return Image{Project: "default", Fingerprint: fmt.Sprintf("%064x", n), Size: 1} }
	for noun, c := range map[string]struct {
		share int
		row   func(n int) (kind string, body any)
	}{
		"instances": {MaxInstances / 100, func(n int) (string, any) {
			return KindInstanceCreate, container(fmt.Sprint("i", n), fmt.Sprint("c", n))
		}},
		"profiles": {MaxProfiles / 100, func(n int) (string, any) {
			return KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: fmt.Sprint("p", n)}}
		}},
		"storage volumes": {MaxVolumes / 100, func(n int) (string, any) {
			return KindEntityCreate, volumeOn(fmt.Sprint("v", n), fmt.Sprint("v", n), "id1")
		}},
		"images": {MaxImages / 100, func(n int) (string, any) { return KindImageCreate, ImageCreate{Image: image(n), MemberID: "id1"} }},
		"network ACLs": {MaxACLs / 100, func(n int) (string, any) {
			return ACLs.Command("create"), ObjectCreate[ACL]{aclOf(fmt.Sprint("a", n))}
		}},
		"network forwards": {MaxForwards / 100, func(n int) (string, any) {
			return KindForwardCreate, ForwardCreate{forwardOf("", fmt.Sprint("192.0.2.", n+1))}
		}},
	} {
		t.Run(noun, func(t *testing.T) {
			w := withOverlay(t)
			for _, m := range w.s.View().Members() {
				w.made("p1", m.ID, 1)
			}
			w.must(KindProjectUpdate, w.projectUpdate("default", "restricted=true", ShareKey+"=1"))
			for n := range c.share {
				w.must(c.row(n))
			}
			kind, body := c.row(c.share)
			w.rejectedWith(" "+noun, kind, body)
			w.refused(api.ProjectLimit, kind, body)
			w.must(KindProjectUpdate, w.projectUpdate("default", ShareKey+"=2"))
			w.must(kind, body)
			w.must(KindProjectUpdate, w.projectUpdate("default", ShareKey+"=1")) // the rows beyond it stay
		})
	}
}

func TestShareHoldsForMovesButNotForRecoveries(t *testing.T) {
	w := withInstance(newCluster(t))
	w.made("p1", "id1", 1)
	w.restrictedProject("red", ShareKey+"=1")
	for n := range MaxInstances / 100 {
		w.must(KindInstanceCreate, inProject("red", container(fmt.Sprint("r", n), fmt.Sprint("r", n))))
	}
	move := w.moveOfInstance("id1")
	move.Instance.Project = "red"
	if _, _, err := w.s.View().TryMove(move); err == nil || api.AsError(err).Reason != api.ProjectLimit {
		t.Errorf("the move is checked with the result %v", err)
	}
	w.must(KindMoveBegin, move)
	w.refused(api.ProjectLimit, KindMoveSwitch, MoveSwitch{ID: "m", Generation: w.instance("i1").Generation})
	w.must(KindInstanceRecover, InstanceRecover{Instance: inProject("red", container("found", "found")).Instance})
	w.must(KindInstanceSettle, InstanceSettle{ID: "r0"}) // it does not grow
}

func TestSnapshotsHaveAShare(t *testing.T) {
	w := withInstance(newCluster(t))
	w.must(KindProjectUpdate, w.projectUpdate("default", "restricted=true", ShareKey+"=1", "restricted.snapshots=allow"))
	w.must(KindSnapshotAdd, addedSnapshots(MaxAllSnapshots/100))
	w.refused(api.ProjectLimit, KindSnapshotCreate, SnapshotCreate{ID: "more", Parent: "i1", Name: "more"})
}

// addedSnapshots returns the import of n snapshots of i1.
func addedSnapshots(n int) SnapshotAdd {
	b := SnapshotAdd{Parent: "i1"}
	for k := range n {
		name := fmt.Sprint("added", k)
		b.Snapshots = append(b.Snapshots, Snapshot{ID: name, Name: name, Phase: SnapshotCreated, Instance: &InstanceSnapshot{}})
	}
	return b
}

func TestWarningsOfTenantsLeaveRoomForOthers(t *testing.T) {
	w := newCluster(t)
	flood := func(project string) (report WarningReport) {
		for n := range MaxWarnings {
			problem := Problem{Type: WarnSchedule, Project: project, Entity: fmt.Sprint(n)}
			report.Raise = append(report.Raise, WarningRaise{UUID: fmt.Sprint(project, n), Problem: problem})
		}
		return report
	}
	w.restrictedProject("red")
	w.must(KindWarningReport, flood("red"))
	if stored, storable := len(w.s.View().Warnings()), len(w.s.View().StorableRaises(flood("red"))); stored != 100 || storable != 100 {
		t.Errorf("%d warnings are stored, and %d would be proposed", stored, storable)
	}
	w.restrictedProject("blue", ShareKey+"=100")
	w.must(KindWarningReport, flood("blue"))
	offline := WarningReport{Raise: []WarningRaise{{UUID: "offline", Problem: Problem{Type: WarnOffline, Member: "id1"}}}}
	offline.Raise = w.s.View().StorableRaises(offline)
	w.must(KindWarningReport, offline)
	if _, ok := w.s.View().Warning("offline"); !ok || len(w.s.View().Warnings()) != MaxWarnings {
		t.Errorf("the member's warning is stored: %t; there are %d", ok, len(w.s.View().Warnings()))
	}
}

func TestRestrictedProjectGetsHalfOfASharedOverlay(t *testing.T) {
	w := withOverlay(t, "ipv4.dhcp.ranges=10.0.0.2-10.0.0.5")
	w.restrictedProject("red", "restricted.networks.access=br0")
	w.restrictedProject("blue")
	for n := range 2 {
		w.must(KindInstanceCreate, inProject("red", onBridge(n, "id1")))
	}
	third := inProject("red", onBridge(2, "id1"))
	w.refused(api.ProjectLimit, KindInstanceCreate, third)
	w.refused(api.ProjectLimit, KindInstanceCreate, inProject("red", onBridge(2, "id1", "ipv4.address="+w.freeAddress())))
	profile, _ := w.s.View().Profile("red", "default")
	next := Profile{Project: "red", Name: "default", Devices: map[string]map[string]string{"eth1": {"type": "nic", "network": "br0"}}}
	w.refused(api.ProjectLimit, KindProfileUpdate, ProfileUpdate{Profile: next, Expect: profile.Hash()})

	w.must(KindProjectUpdate, w.projectUpdate("blue", "restricted.networks.access=other")) // which dedicates it to red
	w.must(KindInstanceCreate, third)
	w.must(KindProjectUpdate, w.projectUpdate("blue", "restricted.networks.access=br0"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i2", Start: true}) // the excess stays usable
}

func TestProjectWithFiltersGetsHalfOfTheLeasesOfASharedBridge(t *testing.T) {
	w := withBridge(t, "ipv4.address=10.0.0.1/24", "ipv4.dhcp.ranges=10.0.0.2-10.0.0.9")
	w.restrictedProject("red", FilteringKey+"=true", "restricted.networks.access=br0")
	w.restrictedProject("blue")
	inRed := func(n int) InstanceCreate { return inProject("red", onBridge(n, fmt.Sprint("id", 1+n%3))) }
	w.must(KindInstanceCreate, inRed(0))
	w.must(KindInstanceCreate, inRed(1))
	w.rejectedWith("share of 2 NICs", KindInstanceCreate, inRed(2))
	unplugged := inRed(9)
	delete(unplugged.Instance.Devices, "eth0")
	w.must(KindInstanceCreate, unplugged)
	profile, _ := w.s.View().Profile("red", "default")
	next := Profile{Project: "red", Name: "default", Devices: map[string]map[string]string{"eth0": nicOf()}}
	w.refused(api.ProjectLimit, KindProfileUpdate, ProfileUpdate{Profile: next, Expect: profile.Hash()})
	hotplugged := w.instance("i9").Clone()
	hotplugged.Devices["eth0"] = nicOf()
	if err := w.s.View().PermitInstance(w.instance("i9"), hotplugged); api.AsError(err).Reason != api.ProjectLimit {
		t.Errorf("before a hot-plug: %v", err)
	}

	w.must(KindProjectUpdate, w.projectUpdate("blue", "restricted.networks.access=other")) // which dedicates it to red
	w.must(KindInstanceCreate, inRed(2))
	w.must(KindInstanceCreate, onBridge(3, "id1")) // which shares it again
	w.refused(api.ProjectLimit, KindInstanceCreate, inRed(4))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i2", Start: true}) // the excess stays usable
	w.must(KindProjectUpdate, w.projectUpdate("red", ShareKey+"=100"))
	w.must(KindInstanceCreate, inRed(4))
	w.must(KindInstanceCreate, inRed(5))
}

func (w *world) freeAddress() string {
	for n := 2; ; n++ {
		if _, taken := w.s.View().EndpointWith("br0", fmt.Sprint("10.0.0.", n)); !taken {
			return fmt.Sprint("10.0.0.", n)
		}
	}
}

func TestAddedSnapshotsCountWithTheirReplicas(t *testing.T) {
	w := host(t)
	w.must(KindProjectUpdate, w.projectUpdate("default", "limits.disk=320MiB"))
	create := container("i1", "c1")
	create.Instance.Config = everyMinute
	create.Instance.Devices["root"]["size"] = "50MiB"
	w.must(KindInstanceCreate, create)
	add := addedSnapshots(4)
	w.refused(api.ProjectLimit, KindSnapshotAdd, add)
	add.Recovered = true
	w.must(KindSnapshotAdd, add)
}

func TestPromotionObeysTheProjectsGroups(t *testing.T) {
	w := replicated(t)
	w.must(KindGroupCreate, GroupCreate{Group: Group{Name: "other"}, Members: []string{"id1"}})
	w.must(KindProjectUpdate, w.projectUpdate("default", "restricted=true", "restricted.cluster.groups=other"))
	w.refused(api.NotAuthorized, KindReplicaPromote, ReplicaPromote{Instance: "i1", Epoch: w.replication().Epoch})
	w.must(KindProjectUpdate, w.projectUpdate("default", "restricted=false"))
	w.promote()
}

func TestHostNameOfANICIsRestricted(t *testing.T) {
	w := withOverlay(t)
	w.restrictedProject("red")
	create := inProject("red", onBridge(1, "id1", "host_name=br9"))
	w.refused(api.ProjectRestricted, KindInstanceCreate, create)
	w.must(KindProjectUpdate, w.projectUpdate("red", "restricted.devices.nic=allow"))
	w.must(KindInstanceCreate, create)
}
