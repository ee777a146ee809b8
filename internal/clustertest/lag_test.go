package clustertest_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
	"incusd/internal/workload/instances"
)

// lag is how late a lagging member applies the log.
const lag = 2 * time.Second

// A lagBed is a cluster of three voters. m1 leads, and m2 has the stopped instance c1 and can be made slow.
type lagBed struct {
	snapshotBed
	leader *clustertest.Server
	disk   *badDisk
}

// A badDisk is a slowDisk that can also be full.
type badDisk struct {
	slowDisk
	full atomic.Bool
}

func newLagBed(t *testing.T) lagBed {
	disk := &badDisk{}
	c := withContainers(t, 3, func(host string) []func(*clustertest.Server) {
		if host != "m2" {
			return nil
		}
		wrap := func(l raft.LogStore) raft.LogStore { return noSpaceLog{&slowLog{l, &disk.slowDisk}, &disk.full} }
		return []func(*clustertest.Server){clustertest.OnDisk(wrap)}
	})
	withRoles(c, voters("m1", "m2", "m3"))
	b := lagBed{snapshotBed{c, serverOf(c, "m2")}, serverOf(c, "m1"), disk}
	post := emptyInstance("c1")
	post.Start = false
	b.must("POST", "?target=m2", post)
	return b
}

// onSlowOwner runs a test once with a slow disk on m2, and once with a late apply.
func onSlowOwner(t *testing.T, test func(t *testing.T, b lagBed)) {
	for name, slowDown := range map[string]func(lagBed){
		"slow disk":  func(b lagBed) { b.disk.take(1200 * time.Millisecond) },
		"late apply": func(b lagBed) { b.s.Lag(lag) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				b := newLagBed(t)
				slowDown(b)
				test(t, b)
			})
		})
	}
}

func (b lagBed) power(via *clustertest.Server, action string) error {
	return via.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: action, Force: action == "stop"})
}

func (b lagBed) setInProfile(key, value string) {
	b.T.Helper()
	if err := b.leader.Do(b.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{Config: api.ConfigMap{key: value}}, nil); err != nil {
		b.T.Fatal(err)
	}
}

// requireStable requires that m2 runs exactly the named instances, and neither starts nor stops one while it catches up. A
// power state that was written back after an offline action would have advanced the generation.
func (b lagBed) requireStable(names ...string) {
	b.T.Helper()
	log := newActionLog(b.s)
	time.Sleep(10 * time.Second) // virtual
	b.RequireConverged()
	if err, actions := errors.Join(runs(b.s, names...), checkHostsMatchRows(b.Cluster)), log.read(); err != nil || len(actions) > 0 {
		b.T.Errorf("%v; later actions: %v", err, actions)
	}
	if generation := row(b.s, "c1").Generation; generation > 1 {
		b.T.Errorf("the member has acted offline: the generation is %d", generation)
	}
}

func TestStartAfterARestoreOnASlowOwnerRunsTheRestoredRoot(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		b.snapshot("c1", "s")
		former := row(b.leader, "c1").Root()
		b.must("PUT", "/c1", api.InstancePut{Restore: "s"})
		must(t, b.power(b.s, "start"))
		i := row(b.leader, "c1")
		if root := b.s.Containers.Spec(i.ID).Root; i.Root() == former || !strings.Contains(root, i.Root()) {
			t.Errorf("the container runs on %s, and its root is %s", root, i.Root())
		}
		b.requireStable("c1")
	})
}

func TestStartOnASlowOwnerHasTheLatestConfiguration(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		id := row(b.s, "c1").ID
		b.set(api.ConfigMap{"security.privileged": "true"})
		time.Sleep(5 * time.Second) // virtual
		b.set(api.ConfigMap{"security.privileged": "false"})
		must(t, b.power(b.s, "start"))
		if b.s.Containers.Spec(id).Privileged {
			t.Error("the container runs privileged")
		}
		must(t, b.power(b.s, "stop"))

		b.setInProfile("environment.V", "2") // another member acknowledges this
		must(t, b.power(b.s, "start"))
		if got := b.s.Containers.Spec(id).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		b.requireStable("c1")
	})
}

func TestSlowOwnerDoesNotUndoAStop(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		must(t, b.power(b.leader, "start"))
		time.Sleep(10 * time.Second) // virtual
		must(t, b.power(b.leader, "stop"))
		b.requireStable()
	})
}

func TestOwnerThatRebootsWhileBehindStartsFromTheLatestState(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		must(t, b.power(b.s, "start"))
		b.s.Kill()
		b.s.Containers.PowerCut()
		b.setInProfile("environment.V", "2")
		b.s.Lag(20 * time.Second) // longer than a new daemon waits for a quorum
		b.s.MustStart()
		b.Eventually("the container runs", func() error { return runs(b.s, "c1") })
		b.s.Lag(0)
		if got := b.s.Containers.Spec(row(b.s, "c1").ID).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		b.requireStable("c1")
	})
}

func TestMemberThatIsFarBehindSaysSoAndChangesNothing(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newLagBed(t)
		b.s.Lag(time.Hour)
		b.Timeout = time.Minute
		must(t, set(b.leader, "user.x", "1"))
		if err := b.power(b.s, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(err.Error(), `"m2" is behind`) {
			t.Errorf("a start: %v", err)
		}
		if err := b.s.Do(b.Context(), "GET", "/1.0/instances/other", nil, nil); !errors.Is(err, api.MemberBehind) {
			t.Errorf("a request for an instance that the member does not know: %v", err)
		}
		var stale client.Stale
		c := b.s.ClientWith(client.Options{OnStale: func(s client.Stale) { stale = s }})
		defer c.Close()
		if _, _, err := c.Instance(b.Context(), "c1"); err != nil || stale.Reason != api.MemberBehind {
			t.Errorf("a description is marked %+v: %v", stale, err)
		}
		members, err := b.s.Members(b.Context())
		if err != nil || strings.Contains(members[0].Message, "quorum") || !strings.Contains(members[0].Message, "behind") {
			t.Errorf("the members are %+v: %v", members, err)
		}
		requireFindings(b.s)
		b.s.Lag(0)
		b.requireStable()
	})
}

func TestOwnerThatAFullDiskKeepsBehindStopsButDoesNotStart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newLagBed(t)
		must(t, b.power(b.s, "start"))
		b.disk.full.Store(true)
		b.setInProfile("environment.V", "2")
		must(t, b.power(b.s, "stop"))
		if err := b.power(b.s, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(api.AsError(err).Hint, "disk is full") {
			t.Errorf("a start from the older state: %v", err)
		}
		must(t, runs(b.s))
		b.must("PUT", "/c1/state", api.InstanceStatePut{Action: "start", Force: true})
		must(t, b.power(b.s, "stop"))
		b.disk.full.Store(false)
		b.Eventually("the stop is written back", func() error { return errors.Join(runs(b.s), checkHostsMatchRows(b.Cluster)) })
	})
}

func TestFilesAreRefusedOfflineWhileTheRootMayHaveBeenReplaced(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newReplicaBed(t)
		m2 := b.Servers()[1]
		m2.Containers.RealRoots = true
		must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		held, done := &heldPoint{point: instances.PointVolumeCreated, caught: make(chan struct{}), release: make(chan error, 1)}, make(chan error)
		b.hold.Store(held)
		go func() { done <- m2.Run(b.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}) }()
		<-held.caught
		b.Net.Isolate("m2", "m1", "m3")
		if err := m2.Do(b.Context(), "POST", "/1.0/instances/c1/files?path=/marker", "pushed", nil); !errors.Is(err, api.NoQuorum) {
			t.Errorf("a push: %v", err)
		}
		b.Net.Heal()
		held.release <- errors.New("the restore ends here")
		<-done
	})
}

func TestSlowMemberFindsWhatAnotherHasJustChanged(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		must(t, b.leader.Do(b.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "new"}, nil))
		must(t, b.s.Do(b.Context(), "GET", "/1.0/profiles/new", nil, nil))
		b.setInProfile("user.x", "1")
		var profile api.Profile
		if must(t, b.s.Do(b.Context(), "GET", "/1.0/profiles/default", nil, &profile)); profile.Config["user.x"] != "1" {
			t.Errorf("the profile has %v", profile.Config)
		}
		must(t, b.leader.Run(b.Context(), "POST", "/1.0/instances?target=m1", emptyInstance("c2")))
		must(t, b.run("PUT", "/c2/state", api.InstanceStatePut{Action: "stop"}))
	})
}

func TestSlowMemberReportsThatAPoolHasFailed(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagBed) {
		define(t, b.leader, "fast", b.Servers()...)
		failing(b.leader, "create", "storage-pool fast", errDisk)
		if err := create(b.s, "fast"); !errors.Is(err, api.EntityFailed) {
			t.Errorf("the creation has returned %v", err)
		}
	})
}

func TestFilePushAfterARestoreOnALaggingOwnerReachesTheRestoredRoot(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newReplicaBed(t)
		m2 := b.Servers()[1]
		m2.Containers.RealRoots = true
		must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		m2.Lag(lag)
		must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}))
		must(t, set(b.Leader(), "user.x", "1"))
		must(t, m2.Do(b.Context(), "POST", "/1.0/instances/c1/files?path=/marker", "pushed", nil))
		b.RequireConverged()
		if got, _ := os.ReadFile(b.files("c1")[0]); string(got) != `"pushed"` {
			t.Errorf("the file has %q", got)
		}
	})
}

func TestLaggingHolderKeepsOnlyTheLatestCheckpoint(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newReplicaBed(t)
		m3 := b.Servers()[2]
		m3.Lag(lag)
		for _, text := range []string{"a", "bb", "ccc"} {
			b.write(text)
			b.mustSync()
		}
		time.Sleep(2 * lag) // virtual
		var markers []string
		must(t, filepath.WalkDir(filepath.Join(m3.Dir(), "storage-pools"), func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == "marker" {
				markers = append(markers, path)
			}
			return err
		}))
		if len(markers) != 2 {
			t.Errorf("the holder has other files than those of one round of two volumes: %q", markers)
		}
	})
}

func TestTakeoverOnALaggingHolderReportsTheStart(t *testing.T) {
	for name, fails := range map[string]bool{"success": false, "failure": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				b := newReplicaBed(t)
				m2, m3 := b.Servers()[1], b.Servers()[2]
				b.crash(m2)
				newActionLog(m3).setFailure("start c1", fails)
				m3.Lag(lag)
				// Each of the three attempts commits its beginning and its failure, and waits for the lag of both.
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				err := m3.Run(ctx, "POST", "/1.0/instances/c1/replica", api.ReplicaPost{Action: api.ReplicaTakeOver})
				if fails && (err == nil || !strings.Contains(err.Error(), "cannot start it")) {
					t.Errorf("the takeover has returned %v", err)
				}
				if err := errors.Join(err, runs(m3, "c1")); !fails && err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestFailedEvacuationReturnsALaggingMemberToService(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		b.launch("c1", "m2")
		b.m2.Lag(lag)
		held := &firstToReach{point: evacuation.PointBegun, caught: make(chan string, 1), release: make(chan error, 1)}
		held.release <- errors.New("the first step fails")
		b.hold.Store(held)
		if _, err := b.maintain(b.m2, "evacuate", "m2", ""); err == nil {
			t.Fatal("the evacuation has succeeded")
		}
		b.want(b.m2, ": c1*")
		b.mustMaintain(b.m2, "evacuate", "m2", "")
		b.want(b.m2, "evacuated:")
	})
}

func TestEvacuationOfAMemberThatIsFarBehindResumesWhenItHasCaughtUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		b.launch("c1", "m2")
		time.Sleep(time.Second) // virtual; for the audit entries
		b.m2.Lag(time.Hour)
		if _, err := b.maintain(b.m2, "evacuate", "m2", ""); err == nil || !strings.Contains(err.Error(), "has recorded a change") {
			t.Fatalf("the evacuation has returned %v", err)
		}
		b.m2.Lag(0)
		b.Eventually("the member is evacuated", func() error {
			if m, _ := b.m1.View().MemberByName("m2"); m.Maintenance != state.MaintenanceEvacuated {
				return fmt.Errorf("it is %q", m.Maintenance)
			}
			return nil
		})
		b.want(b.m2, "evacuated:")
	})
}
