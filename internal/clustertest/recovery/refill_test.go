package recovery_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/refill"
)

// A lostCluster has been backed up and exported, and its servers are down. Each member mN had the running instance cN, which
// attaches the volume "data". Both have a snapshot, and a file with their member's name. The member's forward at 198.51.100.N led
// to the instance's address on the overlay net0.
type lostCluster struct {
	*clustertest.Cluster
	backup []byte
	// instances and volumes have the archives, and rows the former instances, by the name of their member.
	instances, volumes map[string][]byte
	rows               map[string]*state.Instance
	overlay            string
	// addresses has the overlay addresses, by the name of their instance.
	addresses map[string]string
}

func overlayAddresses(s *clustertest.Server, network string) map[string]string {
	addresses := map[string]string{}
	for _, e := range s.View().Endpoints(network) {
		if e.Name != "" { // not a member's own address
			addresses[e.Name] = e.IPv4
		}
	}
	return addresses
}

func poolPath(s *clustertest.Server, parts ...string) string {
	return filepath.Join(append([]string{s.Dir(), "storage-pools", "local"}, parts...)...)
}

func rootFile(s *clustertest.Server, i *state.Instance) string {
	return poolPath(s, "containers", i.Root(), "rootfs", "file")
}

func loseCluster(t *testing.T, size int, config api.ConfigMap) *lostCluster {
	t.Helper()
	c := &lostCluster{instances: map[string][]byte{}, volumes: map[string][]byte{}, rows: map[string]*state.Instance{}}
	c.Cluster = fixture.NewCluster(t, size, func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithRealPools}
	})
	fixture.MustCreatePool(t, c.Servers()[0], "local")
	fixture.Must(t, fixture.SetConfig(c.Servers()[0], "cluster.mesh", "false"))
	overlay := api.NetworksPost{Name: "net0"}
	overlay.Config = api.ConfigMap{"bridge.mode": "overlay", "ipv4.address": "10.7.0.1/24", "ipv6.address": "none"}
	fixture.Must(t, c.Servers()[0].Do(c.Context(), "POST", "/1.0/networks", overlay, nil))
	network, _ := c.Servers()[0].View().Network(api.DefaultProject, "net0")
	c.overlay = network.ID
	for _, s := range c.Servers() {
		target, post := "?target="+s.Host, fixture.InstanceOnOverlay("c"+s.Host[1:])
		post.Config, post.Devices["data"] = config, api.ConfigMap{"type": "disk", "pool": "local", "source": "data", "path": "/data"}
		fixture.Must(t, s.Do(c.Context(), "POST", fixture.CustomVolumes+target, api.StorageVolumesPost{Name: "data"}, nil))
		fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances"+target, post))
		c.rows[s.Host], c.addresses = fixture.InstanceRow(s, post.Name), overlayAddresses(s, c.overlay)
		forward := api.NetworkForwardsPost{ListenAddress: "198.51.100." + s.Host[1:]}
		forward.Config = api.ConfigMap{"target_address": c.addresses[post.Name]}
		fixture.Must(t, s.Client().WithTarget(s.Host).CreateNetworkForward(c.Context(), "net0", forward))
		fixture.Must(t, os.WriteFile(rootFile(s, c.rows[s.Host]), []byte(s.Host), 0o600))
		fixture.Must(t, os.WriteFile(poolPath(s, "custom", "default_data", "file"), []byte(s.Host), 0o600))
		fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances/"+post.Name+"/snapshots", api.InstanceSnapshotsPost{}))
		fixture.Must(t, s.Run(c.Context(), "POST", fixture.CustomVolumes+"/data/snapshots"+target, api.StorageVolumeSnapshotsPost{}))
		var instance, volume bytes.Buffer
		fixture.Must(t, s.Client().ExportInstance(c.Context(), post.Name, api.InstanceBackupsPost{}, &instance))
		fixture.Must(t, s.Client().WithTarget(s.Host).ExportStorageVolume(c.Context(), "local", "data", api.StorageVolumeBackupsPost{}, &volume))
		c.instances[s.Host], c.volumes[s.Host] = instance.Bytes(), volume.Bytes()
	}
	if config != nil {
		c.Eventually("c2 has a holder", func() error { return checkHolder(c.Servers()[0], c.rows["m2"]) })
	}
	var err error
	c.backup, err = c.Servers()[0].Backup(c.Context())
	fixture.Must(t, err)
	for _, s := range c.Servers() {
		s.Kill()
	}
	m1 := c.Servers()[0]
	fixture.Must(t, os.Rename(poolPath(m1), filepath.Join(m1.Dir(), "lost")))
	return c
}

func checkHolder(s *clustertest.Server, i *state.Instance) error {
	if r, _ := s.View().Replication(i.ID); r == nil || r.Holder == "" {
		return fmt.Errorf("the replication is %+v", r)
	}
	return nil
}

// restore restores the backup as m1 on a new server.
func (c *lostCluster) restore(t *testing.T, prepare ...func(*clustertest.Server)) (*clustertest.Server, api.ClusterRestored) {
	t.Helper()
	return c.restoreAs(t, "m1", prepare...)
}

func (c *lostCluster) restoreAs(t *testing.T, name string, prepare ...func(*clustertest.Server)) (*clustertest.Server, api.ClusterRestored) {
	t.Helper()
	s := c.AddServer(append(prepare, clustertest.WithRealPools)...)
	done, err := s.Client().Restore(c.Context(), bytes.NewReader(c.backup), name, s.Address())
	fixture.Must(t, err)
	return s, done
}

func importInstance(s *clustertest.Server, archive []byte) error {
	op, err := s.Client().ImportInstance(s.C.Context(), bytes.NewReader(archive), client.ImportOptions{})
	if err == nil {
		_, err = s.Client().Wait(s.C.Context(), op, nil)
	}
	return err
}

func importVolume(s *clustertest.Server, archive []byte) error {
	op, err := s.Client().ImportStorageVolume(s.C.Context(), "local", "", bytes.NewReader(archive))
	if err == nil {
		_, err = s.Client().Wait(s.C.Context(), op, nil)
	}
	return err
}

func requireFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

// awaitPoolContent waits until the pool has so many root volumes, custom volumes and snapshots, and as many rows of snapshots.
func awaitPoolContent(s *clustertest.Server, roots, volumes, snapshots int) {
	s.C.T.Helper()
	s.C.Eventually("the pool's content", func() error {
		for dir, want := range map[string]int{"containers": roots, "custom": volumes, "snapshots": snapshots} {
			if got, _ := filepath.Glob(poolPath(s, dir, "[^.]*")); len(got) != want {
				return fmt.Errorf("%s has %v", dir, got)
			}
		}
		if left := s.View().UnsettledSnapshots(""); len(left) > 0 {
			return fmt.Errorf("%d snapshots are unsettled", len(left))
		}
		return nil
	})
}

// requireNetworkRebuilt checks that the instances have their former addresses, and that s has the overlay and all forwards.
func (c *lostCluster) requireNetworkRebuilt(t *testing.T, s *clustertest.Server) {
	t.Helper()
	fixture.RequireOverlayConverged(c.Cluster, c.overlay, s)
	if got := overlayAddresses(s, c.overlay); !maps.Equal(got, c.addresses) {
		t.Errorf("the addresses %v have become %v", c.addresses, got)
	}
	if got := s.View().ForwardsOn(fixture.InstanceRow(s, "c1").MemberID); len(got) != len(c.rows) {
		t.Errorf("the server has the forwards %v", got)
	}
}

var protected = api.ConfigMap{state.ReplicationInterval: "1h", state.ReplicationFailover: "auto", state.ReplicationTarget: "@default"}

func TestClusterIsRebuiltUnderANewName(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 3, protected)
		s, _ := c.restoreAs(t, "spare")
		for _, member := range []string{"m2", "m1", "m3"} {
			fixture.Must(t, errors.Join(importVolume(s, c.volumes[member]), importInstance(s, c.instances[member])))
		}
		for member := range c.rows {
			fixture.Must(t, fixture.RemoveMember(c.Context(), s, member, true))
		}
		c.Eventually("the instances run", func() error { return fixture.CheckRunning(s, "c1", "c2", "c3") })
		s.Kill()
		s.Hardware.PowerCut()
		s.MustStart()
		c.Settles(2*time.Minute, "the instances run again", func() error { return fixture.CheckRunning(s, "c1", "c2", "c3") })
		awaitPoolContent(s, 3, 3, 6)
		c.requireNetworkRebuilt(t, s)
		for member, before := range c.rows {
			i := fixture.InstanceRow(s, before.Name)
			requireFile(t, rootFile(s, i), member)
			requireFile(t, poolPath(s, "custom", "default_"+i.Devices["data"]["source"], "file"), member)
		}
	})
}

func TestThreeMembersAreRebuiltOnOneServer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 3, protected)
		s, done := c.restore(t)
		if len(done.WithoutData) != 6 || len(done.Problems) != 1 || !fixture.FindingCodes(t, s)["no_data"] {
			t.Fatalf("the restore lists %v and %q", done.WithoutData, done.Problems)
		}
		awaitPoolContent(s, 0, 0, 0)

		for _, member := range []string{"m3", "m2", "m1"} {
			fixture.Must(t, importInstance(s, c.instances[member]))
		}
		c.Consistently(time.Minute, "no instance starts without its volume", func() error { return fixture.CheckRunning(s) })
		for what, err := range map[string]error{
			"start":    s.Run(c.Context(), "PUT", "/1.0/instances/c2/state", api.InstanceStatePut{Action: "start"}),
			"snapshot": s.Run(c.Context(), "POST", "/1.0/instances/c2/snapshots", api.InstanceSnapshotsPost{}),
			"export":   s.Client().ExportInstance(c.Context(), "c2", api.InstanceBackupsPost{}, new(bytes.Buffer)),
		} {
			if !errors.Is(err, api.NoData) || !strings.Contains(api.AsError(err).Hint, "incus storage volume import local FILE data-m2") {
				t.Errorf("%s: %#v", what, err)
			}
		}

		fixture.Must(t, importVolume(s, c.volumes["m2"]))
		if err := importVolume(s, c.volumes["m2"]); !errors.Is(err, api.Conflict) {
			t.Errorf("the archive of m2's volume was imported twice: %v", err)
		}
		fixture.Must(t, errors.Join(importVolume(s, c.volumes["m1"]), importVolume(s, c.volumes["m3"])))
		c.Eventually("the instances run", func() error { return fixture.CheckRunning(s, "c1", "c2", "c3") })
		awaitPoolContent(s, 3, 3, 6)
		c.requireNetworkRebuilt(t, s)
		for member, before := range c.rows {
			i := fixture.InstanceRow(s, before.Name)
			if i.ID != before.ID || i.HWAddr("eth0", nil) != before.HWAddr("eth0", nil) || s.View().SnapshotCount(i.ID) != 1 {
				t.Errorf("%+v has become %+v", before, i)
			}
			requireFile(t, rootFile(s, i), member)
			requireFile(t, poolPath(s, "custom", "default_"+i.Devices["data"]["source"], "file"), member)
		}
		if codes := fixture.FindingCodes(t, s); codes["no_data"] || codes["unknown_data"] {
			t.Errorf("the doctor finds %v", codes)
		}

		fresh := c.AddServer(clustertest.WithRealPools)
		fixture.Must(t, fresh.Join(c.Context(), fixture.ReplacementToken(s, "m3")))
		c.Eventually("c2 has a holder again", func() error { return checkHolder(s, c.rows["m2"]) })
		fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances/c2/replica", api.ReplicaPost{Action: api.ReplicaSync}))
	})
}

func TestMemberThatReturnsAfterARefillKeepsItsData(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 3, nil)
		s, _ := c.restore(t)
		fixture.Must(t, errors.Join(importVolume(s, c.volumes["m2"]), importInstance(s, c.instances["m2"])))
		m2, m3 := c.Servers()[1], c.Servers()[2]
		for _, late := range []*clustertest.Server{m2, m3} {
			late.MustStart()
			fixture.Must(t, late.Join(c.Context(), fixture.ReplacementToken(s, late.Host)))
		}
		c.Settles(2*time.Minute, "each instance runs once", func() error {
			return errors.Join(fixture.CheckRunning(s, "c2"), fixture.CheckRunning(m2), fixture.CheckRunning(m3, "c3"))
		})
		if left := s.View().RecordsWithoutData(); len(left) != 2 || left[1].Name != "c1" {
			t.Errorf("these lack data: %v", left)
		}
		diagnosis, err := fixture.Diagnose(s)
		fixture.Must(t, err)
		reported := fmt.Sprint(diagnosis.Findings)
		if !strings.Contains(reported, "container default/c2") || !strings.Contains(reported, "volume default/data") {
			t.Errorf("the doctor finds %s", reported)
		}
		requireFile(t, rootFile(m2, c.rows["m2"]), "m2")
		requireFile(t, poolPath(m2, "custom", "default_data", "file"), "m2")
		awaitPoolContent(m2, 1, 1, 2)
	})
}

func TestProtectedInstanceRunsOnceAfterItsMembersReturn(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 3, protected)
		s, _ := c.restore(t)
		fixture.Must(t, errors.Join(importVolume(s, c.volumes["m2"]), importInstance(s, c.instances["m2"])))
		c.Eventually("c2 runs", func() error { return fixture.CheckRunning(s, "c2") })
		m2, m3 := c.Servers()[1], c.Servers()[2]
		for _, late := range []*clustertest.Server{m2, m3} {
			late.MustStart()
			fixture.Must(t, late.Join(c.Context(), fixture.ReplacementToken(s, late.Host)))
		}
		c.Settles(5*time.Minute, "each instance runs once", func() error {
			return errors.Join(fixture.CheckRunning(s, "c2"), fixture.CheckRunning(m2), fixture.CheckRunning(m3, "c3"))
		})
		fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances/c2/replica", api.ReplicaPost{Action: api.ReplicaSync}))
		requireFile(t, rootFile(m2, c.rows["m2"]), "m2")
		requireFile(t, poolPath(m2, "custom", "default_data", "file"), "m2")
	})
}

func TestRefillIsWholeOrAbsentAfterACrash(t *testing.T) {
	for _, test := range []struct {
		kind, point string
		whole       bool
	}{
		{"instance", refill.PointClaimed, false}, {"instance", refill.PointWritten, false},
		{"volume", refill.PointClaimed, false}, {"volume", refill.PointWritten, false}, {"volume", refill.PointRenamed, true},
	} {
		t.Run(test.kind+"-"+test.point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, trap := loseCluster(t, 2, nil), fixture.NewTrap(test.point)
				s, _ := c.restore(t, clustertest.OnFailpoint(trap.Failpoint))
				first := func() error { return importInstance(s, c.instances["m2"]) }
				second := func() error { return importVolume(s, c.volumes["m2"]) }
				if test.kind == "volume" {
					first, second = second, first
				}
				ended := make(chan error)
				go func() { ended <- first() }()
				<-trap.Caught
				fixture.KillBlocked(c.Cluster, s, trap.Release)
				<-ended
				s.MustStart()
				c.Advance(time.Minute) // every retry and cleanup is due
				if test.whole {
					awaitPoolContent(s, 0, 1, 1)
				} else {
					awaitPoolContent(s, 0, 0, 0)
					fixture.Must(t, first())
				}
				fixture.Must(t, second())
				c.Eventually("c2 runs", func() error { return fixture.CheckRunning(s, "c2") })
				awaitPoolContent(s, 1, 1, 2)
				requireFile(t, rootFile(s, fixture.InstanceRow(s, "c2")), "m2")
				requireFile(t, poolPath(s, "custom", "default_data-m2", "file"), "m2")
			})
		})
	}
}

func TestTruncatedArchiveLeavesTheRecordWithoutData(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 1, nil)
		s, _ := c.restore(t)
		instance, volume := c.instances["m1"], c.volumes["m1"]
		if importInstance(s, instance[:len(instance)-4]) == nil || importVolume(s, volume[:len(volume)-4]) == nil {
			t.Fatal("a truncated archive was imported")
		}
		awaitPoolContent(s, 0, 0, 0)
		fixture.Must(t, errors.Join(importInstance(s, instance), importVolume(s, volume)))
		c.Eventually("c1 runs", func() error { return fixture.CheckRunning(s, "c1") })
	})
}

func TestMarkEndsWhenTheDataAppear(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 1, nil)
		s, _ := c.restore(t)
		for _, dir := range []string{"snapshots", "containers", "custom"} {
			found, _ := filepath.Glob(filepath.Join(c.Servers()[0].Dir(), "lost", dir, "[^.]*"))
			fixture.Must(t, os.MkdirAll(poolPath(s, dir), 0o700))
			for _, path := range found {
				fixture.Must(t, os.Rename(path, poolPath(s, dir, filepath.Base(path))))
			}
		}
		if err := importVolume(s, c.volumes["m1"]); !errors.Is(err, api.Conflict) {
			t.Errorf("an import over existing data: %v", err)
		}
		c.Eventually("c1 runs", func() error { return fixture.CheckRunning(s, "c1") })
		c.Eventually("the member has adopted the volume", func() error { // it does so after the mark has ended
			return s.Run(c.Context(), "POST", fixture.CustomVolumes+"/data/snapshots", api.StorageVolumeSnapshotsPost{})
		})
		awaitPoolContent(s, 1, 1, 3)
	})
}

func TestVolumeWithoutDataIsCreatedEmptyOnlyOnRequest(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 1, nil)
		s, _ := c.restore(t)
		fixture.Must(t, importInstance(s, c.instances["m1"]))
		s.Kill()
		s.MustStart()
		c.Consistently(time.Minute, "c1 does not start without its volume", func() error { return fixture.CheckRunning(s) })
		awaitPoolContent(s, 1, 0, 1)
		fixture.Must(t, s.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		c.Eventually("c1 runs", func() error { return fixture.CheckRunning(s, "c1") })
		awaitPoolContent(s, 1, 1, 1)
	})
}

func TestRecordsWithoutDataCanBeDeleted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := loseCluster(t, 1, nil)
		s, _ := c.restore(t)
		fixture.Must(t, s.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil))
		fixture.Must(t, s.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/data", nil, nil))
		if left := s.View().Entities(state.EntityVolume); len(left)+len(s.View().RecordsWithoutData()) > 0 {
			t.Errorf("%v is left", left)
		}
	})
}

// The restore's own survey then overlaps with the one in the background.
func TestRestoreListsMissingDataOfASlowPool(t *testing.T) {
	for range 16 { // either survey may come first
		fixture.Virtual(t, func(t *testing.T) {
			c := clustertest.New(t, 1)
			m1 := c.Servers()[0]
			fixture.MustCreatePool(t, m1, "local")
			fixture.LaunchOn(m1, "web")
			backup, err := m1.Backup(c.Context())
			fixture.Must(t, err)
			m1.Kill()

			s := c.AddServer(func(s *clustertest.Server) { s.Containers.OnList = func() { <-time.After(time.Second) } })
			done, err := s.Client().Restore(c.Context(), bytes.NewReader(backup), "m1", s.Address())
			fixture.Must(t, err)
			if len(done.WithoutData) != 1 || len(done.Problems) > 0 {
				t.Errorf("the restore lists %v and %q", done.WithoutData, done.Problems)
			}
		})
	}
}

func TestRestoreOntoOtherDisksAndInterfaces(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		m1 := c.Servers()[0]
		pool := api.StoragePoolsPost{Name: "local", Driver: "btrfs"}
		pool.Config = api.ConfigMap{"source": "/dev/former-disk", "btrfs.mount_options": "noatime", "volume.btrfs.compression": "zstd", "user.a": "b"}
		network := api.NetworksPost{Name: "lan", Type: "macvlan", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"parent": "eth7"}}}
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/storage-pools", pool, nil))
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/networks", network, nil))
		fixture.Must(t, m1.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		backup, err := m1.Backup(c.Context())
		fixture.Must(t, err)
		m1.Kill()

		s := c.AddServer()
		for definition, text := range map[string]string{
			"": "--pool local=dir", "local=zfs": "isn't available", "local=dir,size=1GiB": `Invalid option "size"`, "local=dir other=dir": "it has: local",
		} {
			fixture.RequireMentions(t, s.Restore(c.Context(), backup, "m1", s.Address(), strings.Fields(definition)...), text)
		}
		if s.View().Cluster().Enabled || len(s.Hardware.Things()) > 0 {
			t.Fatalf("a refused restore has left %v", s.Hardware.Things())
		}
		repair := fixture.FailAction(s, "check", "network lan", errors.New("no interface eth7"))
		done, err := s.Client().RestoreWithPools(c.Context(), bytes.NewReader(backup), "m1", s.Address(), []string{"local=dir,source=/srv/pool"})
		fixture.Must(t, err)
		config, _ := s.Hardware.Has("storage-pool local")
		volume := s.View().Volumes("local", "default", "data")[0]
		if fmt.Sprint(config) != "map[source:/srv/pool user.a:b]" || len(volume.Config) > 0 || len(done.WithoutData) != 1 {
			t.Errorf("the pool has %v, the volume %v, and %v lack data", config, volume.Config, done.WithoutData)
		}
		if len(done.Problems) != 1 || !strings.Contains(done.Problems[0], "incus network set lan KEY=VALUE --target m1") {
			t.Errorf("problems: %q", done.Problems)
		}
		_ = s.Do(c.Context(), "PATCH", "/1.0/networks/lan?target=m1", api.NetworkPut{Config: api.ConfigMap{"parent": "eth6"}}, nil)
		repair()
		fixture.Must(t, s.Do(c.Context(), "PATCH", "/1.0/networks/lan?target=m1", api.NetworkPut{Config: api.ConfigMap{"parent": "eth0"}}, nil))
		c.Eventually("the network is created", func() error {
			if config, _ := s.Hardware.Has("network lan"); config["parent"] != "eth0" {
				row, _ := s.View().Network(api.DefaultProject, "lan")
				return fmt.Errorf("the network has %v, and its row is %+v", config, row)
			}
			return nil
		})
		s.Kill()

		deferred := c.AddServer()
		fixture.Must(t, deferred.Restore(c.Context(), backup, "m1", deferred.Address(), "local=defer"))
		c.Settles(time.Minute, "the pool is not formatted", func() error {
			if _, formatted := deferred.Hardware.Has("storage-pool local"); formatted || !deferred.View().LacksData(volume.ID) {
				return fmt.Errorf("the server has %v", deferred.Hardware.Things())
			}
			return nil
		})
	})
}
