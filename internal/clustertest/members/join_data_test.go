package members_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/merge"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// A merger is a cluster with real dir pools, and a server that has been in use: its pool has another name than the cluster's, and its
// instance web has the name of one of the cluster's.
type merger struct {
	*clustertest.Cluster
	member, server *clustertest.Server
	token          string

	mu     sync.Mutex
	starts []string // the IDs of the containers that the server has started since it was set up
}

func newMerger(t *testing.T, size int, prepare ...func(*clustertest.Server)) *merger {
	c := fixture.NewCluster(t, size, func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithRealPools}
	})
	m := &merger{Cluster: c, member: c.Servers()[0], server: c.AddServer(append(prepare, clustertest.WithRealPools)...)}
	fixture.Must(t, m.member.Do(c.Context(), "POST", "/1.0/storage-pools", api.StoragePoolsPost{Name: "local", Driver: "dir"}, nil))
	fixture.LaunchOn(m.member, "web")

	m.post("/1.0/storage-pools", api.StoragePoolsPost{Name: "mine", Driver: "dir"})
	m.post("/1.0/storage-pools", api.StoragePoolsPost{Name: "empty", Driver: "dir"})
	m.post("/1.0/networks", api.NetworksPost{Name: "br0"})
	m.post("/1.0/storage-pools/mine/volumes/custom", api.StorageVolumesPost{Name: "data"})
	m.post("/1.0/storage-pools/mine/volumes/custom", api.StorageVolumesPost{Name: "logs"})
	profile := api.ProfilesPost{Name: "app"}
	profile.Devices = map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "mine"}, "eth0": {"type": "nic", "network": "br0"}}
	m.post("/1.0/profiles", profile)
	for _, name := range []string{"web", "db", "off"} {
		post := api.InstancesPost{Name: name, Source: api.InstanceSource{Type: "none"}, Start: name != "off"}
		post.Profiles, post.Config = []string{"app"}, api.ConfigMap{"boot.autostart": fmt.Sprint(name != "off")}
		fixture.Must(t, m.server.Run(c.Context(), "POST", "/1.0/instances", post))
	}
	fixture.Must(t, m.server.Run(c.Context(), "POST", "/1.0/instances/db/snapshots", api.InstanceSnapshotsPost{Name: "before"}))
	for _, volume := range []string{"data", "logs"} {
		fixture.Must(t, os.WriteFile(m.marker("mine", volume), []byte(volume), 0o600))
	}
	m.server.Containers.FailOn(func(action, id string) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if action == "start" {
			m.starts = append(m.starts, id)
		}
		return nil
	})
	m.token = m.member.MustToken(m.server.Host)
	return m
}

func (m *merger) post(path string, body any) {
	m.T.Helper()
	if err := m.server.Do(m.Context(), "POST", path, body, nil); err != nil {
		m.T.Fatal(err)
	}
}

func (m *merger) marker(pool, volume string) string {
	return filepath.Join(m.server.Dir(), "storage-pools", pool, "custom", "default_"+volume, "marker")
}

func (m *merger) request() api.ClusterPut {
	return api.ClusterPut{
		Cluster: api.Cluster{Enabled: true}, ServerAddress: m.server.Address(), ClusterToken: m.token, KeepData: true, AllowRestart: true,
		Rename: []api.JoinRename{
			{Entity: "storage-pool", Name: "mine", NewName: "local"}, {Entity: "instance", Name: "web", NewName: "web2"},
			{Entity: "storage-volume", Name: "logs", NewName: "logs2"},
		},
	}
}

func (m *merger) join() error { return m.server.Run(m.Context(), "PUT", "/1.0/cluster", m.request()) }

// checkHas checks the server's data under the given names, and that it has started nothing but the containers of restarted.
func (m *merger) checkHas(pool, web, logs string, restarted ...string) error {
	var data api.MemberData
	if err := m.server.Do(m.Context(), "GET", "/internal/cluster/data", nil, &data); err != nil {
		return err
	}
	want := api.MemberData{}
	for _, name := range []string{"db", "off", web} {
		want.Instances = append(want.Instances, api.DataItem{Project: "default", Name: name, Pool: pool})
	}
	for volume, content := range map[string]string{"data": "data", logs: "logs"} {
		if text, err := os.ReadFile(m.marker(pool, volume)); string(text) != content {
			return fmt.Errorf("the volume %s has %q: %w", volume, text, err)
		}
	}
	if !slices.Equal(data.Instances, want.Instances) || len(data.Volumes) != 2 || slices.ContainsFunc(data.Volumes, func(v api.DataItem) bool { return v.Unknown }) {
		return errors.New(data.Describe())
	}
	m.mu.Lock() // not during the requests below: a goroutine that waits for a mutex stops virtual time
	starts := slices.Clone(m.starts)
	m.mu.Unlock()
	var started []string
	for _, id := range slices.Compact(starts) {
		i, _ := m.server.StaleView().Instance(id)
		started = append(started, i.Name)
	}
	if !slices.Equal(started, restarted) {
		return fmt.Errorf("%v were started", started)
	}
	return errors.Join(
		fixture.CheckRunning(m.server, "db", web),
		m.server.Do(m.Context(), "GET", "/1.0/instances/db/snapshots/before", nil, nil),
		m.server.Do(m.Context(), "PATCH", "/1.0/profiles/app", map[string]any{"description": "changed"}, nil),
	)
}

func (m *merger) requireStandalone() {
	m.T.Helper()
	m.Eventually("the server is as it was", func() error {
		_, err := os.Stat(filepath.Join(m.server.Dir(), "storage-pools", "empty"))
		return errors.Join(err, m.checkHas("mine", "web", "logs"))
	})
}

func (m *merger) requireImported() {
	m.T.Helper()
	m.Eventually("the cluster has the server's data", func() error {
		view := m.member.View()
		for _, kind := range []string{state.EntityPool, state.EntityNetwork, state.EntityVolume} {
			for _, e := range view.Entities(kind) {
				for _, part := range e.Members {
					if part.Status != state.EntityCreated {
						return fmt.Errorf("%s has a part %+v", e.Name, part)
					}
				}
			}
		}
		if pools, _ := os.ReadDir(filepath.Join(m.server.Dir(), "storage-pools")); len(pools) != 1 {
			return fmt.Errorf("the server has the pools %v", pools)
		}
		if _, has := m.member.Hardware.Has("network br0"); !has {
			return errors.New("the member lacks br0")
		}
		return m.checkHas("local", "web2", "logs2", "web2")
	})
}

//test:quick
func TestServerJoinsWithItsData(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		m := newMerger(t, 1)
		plain := m.request()
		plain.KeepData, plain.AllowRestart, plain.Rename = false, false, nil
		fixture.RequireMentions(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", plain), "has instances: db, off, web")
		plain.KeepData = true
		fixture.RequireMentions(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", plain), "3 reasons", `no pool "mine"`, `has an instance "web"`)

		before := m.member.View().Index()
		plan, err := m.server.Client().DryRunJoin(m.Context(), api.JoinDryRunPost{ClusterPut: plain, Suggest: true})
		fixture.Must(t, err)
		if len(plan.Conflicts) > 0 || len(plan.Suggested) != 2 || plan.Restarts != 1 || m.member.View().Index() != before {
			t.Errorf("the dry run has the plan %+v, and the cluster has gone from entry %d to %d", plan, before, m.member.View().Index())
		}
		m.requireStandalone()

		fixture.Must(t, m.join())
		fixture.Must(t, m.checkHas("local", "web2", "logs2", "web2"))
		m.requireImported()
		fixture.Must(t, m.member.Run(m.Context(), "POST", "/1.0/instances/off?target=m1", api.InstancePost{Migration: true}))
		m.server.Stop()
		m.server.MustStart()
		fixture.Must(t, m.member.Run(m.Context(), "POST", "/1.0/instances/off?target=m2", api.InstancePost{Migration: true}))
		m.requireImported()
	})
}

func TestWitnessTokenKeepsNoData(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		m := newMerger(t, 2)
		token, err := m.member.Client().CreateWitnessToken(m.Context(), m.server.Host)
		fixture.Must(t, err)
		m.token = token.String()
		fixture.RequireMentions(t, m.join(), "admits a witness")
		m.requireStandalone()
	})
}

var mergePoints = []string{
	join.PointClaimed, join.PointAdmitted, join.PointFilled, merge.PointPlanned, join.PointBuilt, join.PointActivated, merge.PointStep,
	merge.PointImported, merge.PointConverted, join.PointFinished, join.PointAdopted, merge.PointRestarted,
}

// requireOutcome requires an untouched server that the same token still admits, or a member with everything.
func (m *merger) requireOutcome() {
	m.T.Helper()
	if !fixture.AwaitJoinOutcome(m.Cluster, m.member, m.server).Member {
		m.requireStandalone()
		if err := m.join(); err != nil {
			m.T.Fatal(err)
		}
	}
	m.requireImported()
}

func TestJoinWithDataSurvivesACrashAtEachStep(t *testing.T) {
	for _, point := range mergePoints[1:] { // an abandoned claim lasts for minutes
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				m, done := newMerger(t, 1, clustertest.OnFailpoint(trap.Failpoint)), make(chan error)
				go func() { done <- m.join() }()
				<-trap.Caught
				fixture.KillBlocked(m.Cluster, m.server, trap.Release)
				<-done
				m.server.MustStart()
				m.requireOutcome()
			})
		})
	}
}

func TestClusterOfOneJoinsWithItsDataOrStaysAsItWas(t *testing.T) {
	for _, point := range []string{join.PointAdmitted, merge.PointPlanned, merge.PointStep, merge.PointConverted, join.PointFinished} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				m, done := newMerger(t, 1, clustertest.OnFailpoint(trap.Failpoint)), make(chan error)
				m.server.MustBootstrap()
				plain := m.request()
				plain.KeepData, plain.AllowRestart, plain.Rename = false, false, nil
				requireHint(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", plain), "keep_data: true")
				plain.KeepData = true
				fixture.RequireMentions(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", plain), `has an instance "web"`)
				own := m.server.View().Cluster()

				go func() { done <- m.join() }()
				<-trap.Caught
				fixture.KillBlocked(m.Cluster, m.server, trap.Release)
				<-done
				m.server.MustStart()
				if point == join.PointAdmitted || point == merge.PointPlanned {
					m.requireStandalone()
					if now := m.server.View().Cluster(); !now.Enabled || now.Certificate != own.Certificate {
						t.Error("the failed join has changed the server's cluster")
					}
					fixture.Must(t, m.join())
				}
				m.requireImported()
			})
		})
	}
}

func TestJoinWithDataSurvivesTheLeaderAtEachStep(t *testing.T) {
	for _, point := range mergePoints {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				hold, caught, release := fixture.HoldAt(point)
				m, done := newMerger(t, 3, hold), make(chan error)
				fixture.AwaitRoles(m.Cluster, fixture.Voters("m1", "m2", "m3"))
				go func() { done <- m.join() }()
				<-caught
				leader := m.Leader()
				leader.Kill()
				close(release)
				if err := <-done; err != nil {
					t.Logf("the join: %v", err)
				}
				leader.MustStart()
				m.requireOutcome()
			})
		})
	}
}

func TestInterruptedImportKeepsTheServerFrozen(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(merge.PointStep)
		m, done := newMerger(t, 1, clustertest.OnFailpoint(trap.Failpoint)), make(chan error)
		go func() { done <- m.join() }()
		<-trap.Caught
		m.member.Kill()
		fixture.KillBlocked(m.Cluster, m.server, trap.Release)
		<-done
		m.server.MustStart()
		fixture.RequireMentions(t, m.server.Do(m.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "lost"}, nil), "accepts no changes")
		fixture.Must(t, m.server.Run(m.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop", Force: true}))

		m.member.MustStart()
		m.Eventually("the cluster knows that db was stopped", func() error {
			if db := fixture.InstanceRow(m.member, "db"); db == nil || db.Running {
				return fmt.Errorf("db is %+v", db)
			}
			return fixture.CheckRunning(m.server, "web2")
		})
	})
}

func TestNameTakenDuringTheJoinLeavesTheDataOnDisk(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, caught, release := fixture.HoldAt(join.PointBuilt)
		m, done := newMerger(t, 1, hold), make(chan error)
		go func() { done <- m.join() }()
		<-caught
		fixture.LaunchOn(m.member, "db")
		close(release)
		err := <-done
		fixture.RequireMentions(t, err, "has joined", `instance "db"`)
		if settings, err := os.ReadFile(filepath.Join(m.server.Dir(), "not-imported.json")); !strings.Contains(string(settings), `"before"`) {
			t.Errorf("the rejected objects are %q: %v", settings, err)
		}
		if len(m.server.Containers.Running()) != 2 {
			t.Errorf("%v run", m.server.Containers.Running())
		}

		fixture.Must(t, m.member.Run(m.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop", Force: true}))
		fixture.Must(t, m.member.Run(m.Context(), "DELETE", "/1.0/instances/db", nil))
		m.post("/internal/recover/import", api.RecoverPost{})
		m.requireImported()
	})
}

func TestRepeatedJoinReportsWhatAnInterruptedOneHasLeft(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(join.PointActivated)
		m, done := newMerger(t, 1, clustertest.OnFailpoint(trap.Failpoint)), make(chan error)
		go func() { done <- m.join() }()
		<-trap.Caught
		fixture.LaunchOn(m.member, "db")
		fixture.KillBlocked(m.Cluster, m.server, trap.Release)
		<-done
		m.server.MustStart()
		m.Eventually("the join is complete", func() error { return fixture.CheckRunning(m.server, "web2") })
		fixture.RequireMentions(t, m.join(), "has joined", `instance "db"`)
	})
}

func TestServerThatIsRemovedDuringItsImportStaysStandalone(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, caught, release := fixture.HoldAt(merge.PointStep)
		m, done := newMerger(t, 1, hold), make(chan error)
		go func() { done <- m.join() }()
		<-caught
		fixture.Must(t, m.member.Do(m.Context(), "DELETE", "/1.0/cluster/members/m2?force=1", nil, nil))
		close(release)
		if err := <-done; err == nil {
			t.Error("the join has succeeded")
		}
		m.requireStandalone()
	})
}

func TestServerWithOnlyVolumesJoinsOnlyWithThem(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		m := newMerger(t, 1)
		fixture.Must(t, m.server.Run(m.Context(), "PUT", "/1.0/instances", api.InstancesPut{State: &api.InstanceStatePut{Action: "stop", Force: true}}))
		for _, name := range []string{"web", "db", "off"} {
			fixture.Must(t, m.server.Run(m.Context(), "DELETE", "/1.0/instances/"+name, nil))
		}
		put := api.ClusterPut{Cluster: api.Cluster{Enabled: true}, ServerAddress: m.server.Address(), ClusterToken: m.token}
		fixture.RequireMentions(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", put), "has volumes: data, logs")

		put.KeepData, put.Rename = true, m.request().Rename[:1]
		fixture.Must(t, m.server.Run(m.Context(), "PUT", "/1.0/cluster", put))
		m.Eventually("the cluster has the volume", func() error {
			if text, err := os.ReadFile(m.marker("local", "data")); string(text) != "data" {
				return fmt.Errorf("it has %q: %w", text, err)
			}
			return m.member.Do(m.Context(), "GET", "/1.0/storage-pools/local/volumes/custom/data", nil, nil)
		})
	})
}
