package moves_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/snapshots"
)

// An evacuationCluster is a cluster of three with the real dir pool "local" and the network "br0". Whenever a container exits,
// it writes the number of its runs to its root volume; whenever it starts, it must not run elsewhere, and find that number.
type evacuationCluster struct {
	*clustertest.Cluster
	t          *testing.T
	m1, m2, m3 *clustertest.Server
	hold       atomic.Pointer[firstToReach]

	mu      sync.Mutex
	running map[string]bool // by instance ID
	runs    map[string]int
}

// A firstToReach blocks the first member that reaches a failpoint, until it gets the result from release.
type firstToReach struct {
	point   string
	caught  chan string // the member's name
	release chan error
}

func newEvacuationCluster(t *testing.T, networkConfig api.ConfigMap) *evacuationCluster {
	c := &evacuationCluster{t: t, running: map[string]bool{}, runs: map[string]int{}}
	c.Cluster = fixture.NewCluster(t, 3, func(host string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithRealPools, clustertest.OnFailpoint(func(point string) error {
			if h := c.hold.Load(); h != nil && h.point == point && c.hold.CompareAndSwap(h, nil) {
				h.caught <- host
				return <-h.release
			}
			return nil
		}), func(s *clustertest.Server) { s.Containers.OnPower = c.onPower }}
	})
	fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
	c.m1, c.m2, c.m3 = c.Servers()[0], c.Servers()[1], c.Servers()[2]
	network := api.NetworksPost{Name: "br0", Type: "bridge"}
	for _, s := range c.Servers() {
		post := api.StoragePoolsPost{Name: "local", Driver: "dir"}
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/storage-pools?target="+s.Host, post, nil))
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/networks?target="+s.Host, network, nil))
	}
	fixture.MustCreatePool(t, c.m1, "local")
	network.Config = networkConfig
	fixture.Must(t, fixture.SetConfig(c.m1, "cluster.mesh", "false"))
	fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/networks", network, nil))
	fixture.ApplyLag(c.Cluster, 3)
	return c
}

func (c *evacuationCluster) onPower(s runtime.Spec, running bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if running && c.running[s.Name] {
		c.t.Errorf("%s runs twice", s.Name)
	}
	file := filepath.Join(s.Root, "runs")
	c.running[s.Name] = running
	if !running {
		c.runs[s.Name]++
		if err := os.WriteFile(file, []byte(strings.Repeat("x", c.runs[s.Name])), 0o600); err != nil {
			c.t.Error(err)
		}
	} else if got, _ := os.ReadFile(file); len(got) != c.runs[s.Name] {
		c.t.Errorf("%s has the data of run %d, want %d", s.Name, len(got), c.runs[s.Name])
	}
}

func (c *evacuationCluster) launch(name, target string, change ...func(*api.InstancesPost)) {
	c.t.Helper()
	post := fixture.EmptyInstance(name)
	post.Config, post.Devices["eth0"] = api.ConfigMap{}, api.ConfigMap{"type": "nic", "network": "br0"}
	if bridge, _ := c.m1.View().Network(api.DefaultProject, "br0"); !bridge.IsOverlay() { // otherwise all would move to one member
		post.Devices["eth0"]["security.port_isolation"] = "true"
	}
	for _, f := range change {
		f(&post)
	}
	fixture.Must(c.t, c.m1.Run(c.Context(), "POST", "/1.0/instances?target="+target, post))
}

func withKey(key, value string) func(*api.InstancesPost) {
	return func(post *api.InstancesPost) { post.Config[key] = value }
}

// maintain evacuates or restores a member through another, and returns the operation's notes.
func (c *evacuationCluster) maintain(via *clustertest.Server, action, member, mode string) (notes string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var op api.Operation
	post := api.ClusterMemberStatePost{Action: action, Mode: mode}
	if err := via.Do(ctx, "POST", "/1.0/cluster/members/"+member+"/state", post, &op); err != nil {
		return "", err
	}
	if err := via.Do(ctx, "GET", "/1.0/operations/"+op.ID+"/wait", nil, &op); err != nil {
		return "", err
	}
	if op.StatusCode != api.Success {
		return "", errors.New(op.Status + ": " + op.Err)
	}
	notes, _ = op.Metadata["remains"].(string)
	return notes, nil
}

func (c *evacuationCluster) mustMaintain(via *clustertest.Server, action, member, mode string) (notes string) {
	c.t.Helper()
	notes, err := c.maintain(via, action, member, mode)
	fixture.Must(c.t, err)
	return notes
}

// current returns the leader's view, which has every acknowledged change.
func (c *evacuationCluster) current() *state.View { return c.Leader().View().View }

// want checks a member's maintenance state and its instances, such as "evacuated: a b*", where * marks one that runs.
func (c *evacuationCluster) want(s *clustertest.Server, want string) {
	c.t.Helper()
	view := c.current()
	m, _ := view.MemberByName(s.Host)
	var names []string
	for _, i := range view.InstancesOn(m.ID) {
		if slices.Contains(s.Containers.Running(), i.ID) {
			names = append(names, i.Name+"*")
		} else {
			names = append(names, i.Name)
		}
	}
	slices.Sort(names)
	if got := strings.TrimSpace(string(m.Maintenance) + ": " + strings.Join(names, " ")); got != want {
		c.t.Fatalf("%s has %q, want %q", s.Host, got, want)
	}
}

func (c *evacuationCluster) requireClean() {
	c.t.Helper()
	c.Eventually("the hosts have what the rows say", func() error {
		for _, s := range c.Servers() {
			view := s.View()
			if len(view.Moves()) > 0 || view.Index() < c.current().Index() ||
				slices.ContainsFunc(view.Members(), func(m *state.Member) bool { return m.Offline }) {
				return fmt.Errorf("%s lags, misses a member, or has %d moves", s.Host, len(view.Moves()))
			}
			if err := fixture.CheckPools(s); err != nil {
				return err
			}
		}
		return nil
	})
}

//test:quick
func TestEvacuationFollowsItsPlanAndRestoreUndoesIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		fixture.Must(t, c.m2.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "shared"}, nil))
		shared := func(post *api.InstancesPost) {
			post.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": "shared", "path": "/srv"}
		}
		c.launch("db1", "m1", withKey(state.PlacementGroupKey, "db"))
		c.launch("other1", "m3")
		c.launch("other2", "m3")
		c.launch("db2", "m2", withKey(state.PlacementGroupKey, "db"), withKey("boot.autostart", "false"))
		c.launch("eph", "m2", func(post *api.InstancesPost) { post.Ephemeral = true })
		c.launch("idle", "m2", func(post *api.InstancesPost) { post.Start = false })
		c.launch("keep", "m2", withKey("cluster.evacuate", "stop"))
		c.launch("p2p", "m2", func(post *api.InstancesPost) { post.Devices["eth0"] = api.ConfigMap{"type": "nic", "nictype": "p2p"} })
		c.launch("share1", "m2", shared)
		c.launch("share2", "m2", shared)
		const before = ": db2* eph* idle keep* p2p* share1* share2*"

		var plan []api.ClusterEvacuationStep
		fixture.Must(t, c.m1.Do(c.Context(), "GET", "/internal/cluster/members/m2/evacuation", nil, &plan))
		var got []string
		for _, step := range plan {
			got = append(got, step.Instance+" "+step.Action+step.Target)
			if step.Reason == "" {
				t.Errorf("%+v has no reason", step)
			}
		}
		const want = "db2 migratem3, eph migratem1, keep stop, p2p stop, share1 stop, share2 stop, idle migratem1"
		if strings.Join(got, ", ") != want {
			t.Fatalf("the plan is %+v", plan)
		}
		c.want(c.m2, before)

		events, err := c.m1.Listen(c.Context(), "operation")
		fixture.Must(t, err)
		var progress sync.Map
		go func() {
			for e := range events {
				var op api.Operation
				if json.Unmarshal(e.Metadata, &op) == nil {
					progress.Store(op.Metadata["evacuation_progress"], true)
				}
			}
		}()
		notes := c.mustMaintain(c.m1, "evacuate", "m2", "")
		if !strings.Contains(notes, `"p2p" in project "default": device "eth0"`) ||
			!strings.Contains(notes, `"share1"`) || strings.Contains(notes, "keep") {
			t.Errorf("the notes are %q", notes)
		}
		c.want(c.m1, ": db1* eph* idle")
		c.want(c.m2, "evacuated: keep p2p share1 share2")
		c.want(c.m3, ": db2* other1* other2*")

		for _, names := range [][2]string{{"m2", "renamed"}, {"renamed", "m2"}} {
			body := api.ClusterMemberPost{ServerName: names[1]}
			fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/cluster/members/"+names[0], body, nil))
			if origin := fixture.InstanceRow(c.m1, "db2").Config[state.EvacuationOriginKey]; origin != names[1] {
				t.Errorf("the origin is %q, want %q", origin, names[1])
			}
		}
		c.mustMaintain(c.m3, "restore", "m2", "")
		c.want(c.m2, before)
		if origin := fixture.InstanceRow(c.Leader(), "db2").Config[state.EvacuationOriginKey]; origin != "" {
			t.Errorf("the origin is still %q", origin)
		}
		c.requireClean()
		for _, text := range []string{`Migrating "db2" in project "default" to "m3"`, `Stopping "db2" in project "default"`,
			`Starting "db2" in project "default"`, `Migrating "db2" in project "default" from "m3"`} {
			if _, ok := progress.Load(text); !ok {
				t.Errorf("no progress said %s", text)
			}
		}
	})
}

func TestEvacuationContinuesPastAFailedMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		for _, name := range []string{"bad", "good", "picky"} {
			c.launch(name, "m2")
		}
		c.launch("keep", "m2", withKey("cluster.evacuate", "stop"))
		bad, picky := fixture.InstanceRow(c.m1, "bad").ID, fixture.InstanceRow(c.m1, "picky").ID
		var pickyFailed atomic.Bool
		for _, s := range []*clustertest.Server{c.m1, c.m3} {
			s.Containers.FailOn(func(action, id string) error {
				if action == "start" && (id == bad || id == picky && pickyFailed.CompareAndSwap(false, true)) {
					return errors.New("no such kernel feature")
				}
				return nil
			})
		}
		_, err := c.maintain(c.m1, "evacuate", "m2", "")
		if err == nil || !strings.Contains(err.Error(), `"bad" in project "default": The instance did not start`) ||
			strings.Contains(err.Error(), "picky") {
			t.Fatalf("the evacuation has returned %v", err)
		}
		c.want(c.m2, ": bad* keep*")

		c.mustMaintain(c.m1, "evacuate", "m2", "stop")
		c.want(c.m2, "evacuated: bad keep")
		c.m1.Containers.FailOn(nil)
		c.m3.Containers.FailOn(nil)
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		c.want(c.m2, "evacuated: keep")

		c.mustMaintain(c.m1, "evacuate", "m3", "") // its instances still belong on m2
		c.want(c.m1, ": bad* good* picky*")
		c.mustMaintain(c.m1, "restore", "m3", "")
		c.mustMaintain(c.m1, "restore", "m2", "skip")
		c.want(c.m2, ": keep*")
		c.mustMaintain(c.m1, "restore", "m2", "")
		c.want(c.m2, ": bad* good* keep* picky*")
		c.requireClean()
	})
}

// A restoration learns of the other operation through the owner's API.
func TestMaintenanceWaitsForABusyInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		for _, action := range []string{"evacuate", "restore"} {
			owner := fixture.ServerNamed(c.Cluster, c.current().MemberName(fixture.InstanceRow(c.Leader(), "c1").MemberID))
			var once sync.Once
			restarting, restarted := make(chan struct{}), make(chan error)
			owner.Containers.FailOn(func(action, _ string) error {
				if action == "start" {
					once.Do(func() { close(restarting); time.Sleep(10 * time.Second) })
				}
				return nil
			})
			go func() {
				restarted <- owner.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "restart", Force: true})
			}()
			<-restarting
			c.mustMaintain(c.m1, action, "m2", "")
			fixture.Must(t, <-restarted)
		}
		c.want(c.m2, ": c1*")
	})
}

func TestEvacuationWithoutRoomOrWithoutItsMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.m1.Hardware.SetFree(1<<10, 0)
		c.m3.Hardware.SetFree(1<<10, 0)
		if _, err := c.maintain(c.m1, "evacuate", "m2", "migrate"); err == nil ||
			!strings.Contains(err.Error(), "m1, m3: not enough memory") {
			t.Fatalf("the instance must move, and the evacuation has returned %v", err)
		}
		c.want(c.m2, ": c1*")
		if notes := c.mustMaintain(c.m1, "evacuate", "m2", ""); !strings.Contains(notes, "not enough memory") {
			t.Errorf("the notes are %q", notes)
		}
		c.want(c.m2, "evacuated: c1")
		c.mustMaintain(c.m1, "restore", "m2", "")

		c.m2.Kill()
		if _, err := c.maintain(c.m1, "evacuate", "m2", ""); !errors.Is(err, api.MemberOffline) {
			t.Errorf("evacuate a member that has just failed: %v", err)
		}
		c.EventuallyWithin(time.Minute, "m2 is offline", poll.True(func() bool { return c.m1.Offline("m2") }))
		if notes := c.mustMaintain(c.m1, "evacuate", "m2", ""); !strings.Contains(notes, "its member is offline") {
			t.Errorf("the notes are %q", notes)
		}
	})
}

func TestEvacuationMovesFourInstancesAtOnce(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		const boot = 20 * time.Second
		c := newEvacuationCluster(t, nil)
		for n := range 8 {
			c.launch(fmt.Sprint("c", n), "m2")
		}
		for _, s := range c.Servers() {
			s.Containers.FailOn(func(action, _ string) error {
				if action == "start" {
					time.Sleep(boot) // virtual
				}
				return nil
			})
		}
		for _, action := range []string{"evacuate", "restore"} {
			begun := time.Now()
			c.mustMaintain(c.m1, action, "m2", "")
			if time.Since(begun)/boot != 2 {
				t.Errorf("%s has taken %v, want two rounds of %v", action, time.Since(begun), boot)
			}
		}
	})
}

func TestInterruptedEvacuationResumesByItself(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		held := &firstToReach{moves.PointRecorded, make(chan string, 1), make(chan error, 1)}
		c.hold.Store(held)
		go func() { _, _ = c.maintain(c.m2, "evacuate", "m2", "") }()
		<-held.caught
		if _, err := c.maintain(c.m1, "restore", "m2", ""); err == nil || !strings.Contains(err.Error(), "being evacuated") {
			t.Errorf("a restoration during the evacuation: %v", err)
		}
		release := make(chan struct{})
		go func() { <-release; held.release <- fixture.ErrCrash }()
		fixture.KillBlocked(c.Cluster, c.m2, release)
		c.Advance(2 * time.Minute) // the leader would have ended any other evacuation
		c.want(c.m2, "evacuating: c1*")
		c.m2.MustStart()
		c.Eventually("m2 is evacuated", func() error {
			if m, _ := c.current().MemberByName("m2"); m.Maintenance != state.MaintenanceEvacuated {
				return errors.New("it is " + string(m.Maintenance))
			}
			return nil
		})
		c.want(c.m2, "evacuated:")
	})
}

func TestEvacuationWaitsForASnapshot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m1 := c.Servers()[0]
		held := &fixture.HeldPoint{Point: snapshots.PointRecorded, Caught: make(chan struct{}), Release: make(chan error, 1)}
		c.Hold.Store(held)
		var snapshot sync.WaitGroup
		defer snapshot.Wait()
		snapshot.Go(func() { _ = m1.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}) })
		<-held.Caught
		time.AfterFunc(10*time.Second, func() { held.Release <- nil })
		post := api.ClusterMemberStatePost{Action: "evacuate", Mode: "migrate"}
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", post))
		if owner := c.Owner(); owner.Host == "m2" || len(owner.Containers.Running()) != 1 {
			t.Errorf("%s owns the container, and runs %v", owner.Host, owner.Containers.Running())
		}
	})
}

func TestShutdownActionLeavesAnEvacuatedMemberAlone(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		patch := api.ServerPut{Config: api.ConfigMap{"core.shutdown_action": "evacuate"}}
		fixture.Must(t, c.m1.Do(c.Context(), "PATCH", "/1.0", patch, nil))
		c.mustMaintain(c.m1, "evacuate", "m2", "stop")
		fixture.Must(t, c.m2.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil))
		_, err := c.m2.WaitForEnd(c.Context())
		fixture.Must(t, err)
		c.want(c.m2, "evacuated: c1")
		c.m2.MustStart()
	})
}

func TestShutdownActionEvacuates(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("moves", "m2")
		c.launch("stays", "m2", withKey("cluster.evacuate", "stop"))
		patch := api.ServerPut{Config: api.ConfigMap{"core.shutdown_action": "evacuate"}}
		fixture.Must(t, c.m1.Do(c.Context(), "PATCH", "/1.0", patch, nil))
		fixture.Must(t, c.m2.Do(c.Context(), "GET", "/1.0/cluster/members", nil, nil))
		fixture.Must(t, c.m2.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil))
		_, err := c.m2.WaitForEnd(c.Context())
		fixture.Must(t, err)
		c.want(c.m2, "evacuated: stays")
		if n := len(c.m1.Containers.Running()) + len(c.m3.Containers.Running()); n != 1 {
			t.Errorf("%d containers run", n)
		}
		if _, err := c.maintain(c.m1, "restore", "m2", ""); !errors.Is(err, api.MemberOffline) {
			t.Errorf("restore a member that is down: %v", err)
		}
		c.m2.MustStart()
		c.mustMaintain(c.m1, "restore", "m2", "")
		c.want(c.m2, ": moves* stays*")
	})
}
