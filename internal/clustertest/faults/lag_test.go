package faults_test

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// A lagCluster is a cluster of three voters. m1 leads, and m2 has the stopped instance c1 and can be made slow.
type lagCluster struct {
	fixture.Instance
	leader *clustertest.Server
	disk   *badDisk
}

// A badDisk is a slowDisk that can also be full.
type badDisk struct {
	slowDisk
	full atomic.Bool
}

func newLagCluster(t *testing.T) lagCluster {
	disk := &badDisk{}
	c := fixture.NewClusterWithPool(t, 3, func(host string) []func(*clustertest.Server) {
		if host != "m2" {
			return nil
		}
		wrap := func(l raft.LogStore) raft.LogStore { return noSpaceLog{&slowLog{l, &disk.slowDisk}, &disk.full} }
		return []func(*clustertest.Server){clustertest.OnDisk(wrap)}
	})
	fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
	f := lagCluster{fixture.Instance{Cluster: c, Owner: fixture.ServerNamed(c, "m2")}, fixture.ServerNamed(c, "m1"), disk}
	post := fixture.EmptyInstance("c1")
	post.Start = false
	f.MustRun("POST", "?target=m2", post)
	return f
}

// onSlowOwner runs a test once with a slow disk on m2, and once with a late apply.
func onSlowOwner(t *testing.T, test func(t *testing.T, c lagCluster)) {
	for name, slowDown := range map[string]func(lagCluster){
		"slow disk":  func(c lagCluster) { c.disk.take(1200 * time.Millisecond) },
		"late apply": func(c lagCluster) { c.Owner.Lag(fixture.Lag) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newLagCluster(t)
				slowDown(c)
				test(t, c)
			})
		})
	}
}

func (c lagCluster) power(via *clustertest.Server, action string) error {
	return via.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: action, Force: action == "stop"})
}

func (c lagCluster) setInProfile(key, value string) {
	c.T.Helper()
	patch := api.ProfilePut{Config: api.ConfigMap{key: value}}
	if err := c.leader.Do(c.Context(), "PATCH", "/1.0/profiles/default", patch, nil); err != nil {
		c.T.Fatal(err)
	}
}

// requireStable requires that m2 runs exactly the named instances, and neither starts nor stops one while it catches up. A
// power state that was written back after an offline action would have advanced the generation.
func (c lagCluster) requireStable(names ...string) {
	c.T.Helper()
	log := fixture.NewActionLog(c.Owner)
	c.Consistently(10*time.Second, "no container starts or stops", log.CheckEmpty)
	c.RequireConverged()
	err := errors.Join(fixture.CheckRunning(c.Owner, names...), fixture.CheckHostsMatchRows(c.Cluster))
	if actions := log.Read(); err != nil || len(actions) > 0 {
		c.T.Errorf("%v; later actions: %v", err, actions)
	}
	if generation := fixture.InstanceRow(c.Owner, "c1").Generation; generation > 1 {
		c.T.Errorf("the member has acted offline: the generation is %d", generation)
	}
}

func TestStartAfterARestoreOnASlowOwnerRunsTheRestoredRoot(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		c.Snapshot("c1", "s")
		former := fixture.InstanceRow(c.leader, "c1").Root()
		c.MustRun("PUT", "/c1", api.InstancePut{Restore: "s"})
		fixture.Must(t, c.power(c.Owner, "start"))
		i := fixture.InstanceRow(c.leader, "c1")
		if root := c.Owner.Containers.Spec(i.ID).Root; i.Root() == former || !strings.Contains(root, i.Root()) {
			t.Errorf("the container runs on %s, and its root is %s", root, i.Root())
		}
		c.requireStable("c1")
	})
}

func TestStartOnASlowOwnerHasTheLatestConfiguration(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		id := fixture.InstanceRow(c.leader, "c1").ID
		c.Set(api.ConfigMap{"security.privileged": "true"})
		c.RequireConverged()
		c.Set(api.ConfigMap{"security.privileged": "false"})
		fixture.Must(t, c.power(c.Owner, "start"))
		if c.Owner.Containers.Spec(id).Privileged {
			t.Error("the container runs privileged")
		}
		fixture.Must(t, c.power(c.Owner, "stop"))

		c.setInProfile("environment.V", "2") // another member acknowledges this
		fixture.Must(t, c.power(c.Owner, "start"))
		if got := c.Owner.Containers.Spec(id).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		c.requireStable("c1")
	})
}

func TestSlowOwnerDoesNotUndoAStop(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		fixture.Must(t, c.power(c.leader, "start"))
		c.Eventually("c1 runs", func() error { return fixture.CheckRunning(c.Owner, "c1") })
		c.RequireConverged()
		fixture.Must(t, c.power(c.leader, "stop"))
		c.requireStable()
	})
}

func TestOwnerThatRebootsWhileBehindStartsFromTheLatestState(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		fixture.Must(t, c.power(c.Owner, "start"))
		c.Owner.Kill()
		c.Owner.Containers.PowerCut()
		c.setInProfile("environment.V", "2")
		c.Owner.Lag(20 * time.Second) // longer than a new daemon waits for a quorum
		c.Owner.MustStart()
		c.Eventually("the container runs", func() error { return fixture.CheckRunning(c.Owner, "c1") })
		c.Owner.Lag(0)
		if got := c.Owner.Containers.Spec(fixture.InstanceRow(c.Owner, "c1").ID).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		c.requireStable("c1")
	})
}

func TestMemberThatIsFarBehindSaysSoAndChangesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		f := newLagCluster(t)
		f.Owner.Lag(time.Hour)
		f.Timeout = time.Minute
		fixture.Must(t, fixture.SetConfig(f.leader, "user.x", "1"))
		if err := f.power(f.Owner, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(err.Error(), `"m2" is behind`) {
			t.Errorf("a start: %v", err)
		}
		if err := f.Owner.Do(f.Context(), "GET", "/1.0/instances/other", nil, nil); !errors.Is(err, api.MemberBehind) {
			t.Errorf("a request for an instance that the member does not know: %v", err)
		}
		var stale client.Stale
		c := f.Owner.ClientWith(client.Options{OnStale: func(s client.Stale) { stale = s }})
		defer c.Close()
		if _, _, err := c.Instance(f.Context(), "c1"); err != nil || stale.Reason != api.MemberBehind {
			t.Errorf("a description is marked %+v: %v", stale, err)
		}
		members, err := f.Owner.Members(f.Context())
		if err != nil || strings.Contains(members[0].Message, "quorum") || !strings.Contains(members[0].Message, "behind") {
			t.Errorf("the members are %+v: %v", members, err)
		}
		if got := errorsOf(t, f.Owner, stuckTime); !slices.Equal(got, []string{"error write_failed m2"}) {
			t.Errorf("the doctor finds %q", got)
		}
		f.Owner.Lag(0)
		f.requireStable()
	})
}

func TestOwnerThatAFullDiskKeepsBehindStopsButDoesNotStart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newLagCluster(t)
		fixture.Must(t, c.power(c.Owner, "start"))
		c.disk.full.Store(true)
		c.setInProfile("environment.V", "2")
		fixture.Must(t, c.power(c.Owner, "stop"))
		if err := c.power(c.Owner, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(api.AsError(err).Hint, "disk is full") {
			t.Errorf("a start from the older state: %v", err)
		}
		fixture.Must(t, fixture.CheckRunning(c.Owner))
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "start", Force: true})
		fixture.Must(t, c.power(c.Owner, "stop"))
		c.disk.full.Store(false)
		c.Eventually("the stop is written back", func() error {
			return errors.Join(fixture.CheckRunning(c.Owner), fixture.CheckHostsMatchRows(c.Cluster))
		})
	})
}

func TestSlowMemberFindsWhatAnotherHasJustChanged(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		fixture.Must(t, c.leader.Do(c.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "new"}, nil))
		fixture.Must(t, c.Owner.Do(c.Context(), "GET", "/1.0/profiles/new", nil, nil))
		c.setInProfile("user.x", "1")
		var profile api.Profile
		fixture.Must(t, c.Owner.Do(c.Context(), "GET", "/1.0/profiles/default", nil, &profile))
		if profile.Config["user.x"] != "1" {
			t.Errorf("the profile has %v", profile.Config)
		}
		fixture.Must(t, c.leader.Run(c.Context(), "POST", "/1.0/instances?target=m1", fixture.EmptyInstance("c2")))
		fixture.Must(t, c.Run("PUT", "/c2/state", api.InstanceStatePut{Action: "stop"}))
	})
}

func TestSlowMemberReportsThatAPoolHasFailed(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, c lagCluster) {
		fixture.DefinePool(t, c.leader, "fast", c.Servers()...)
		fixture.FailAction(c.leader, "create", "storage-pool fast", fixture.ErrDiskFull)
		if err := fixture.CreatePool(c.Owner, "fast"); !errors.Is(err, api.EntityFailed) {
			t.Errorf("the creation has returned %v", err)
		}
	})
}
