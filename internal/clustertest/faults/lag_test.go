package faults_test

import (
	"errors"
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
	b := lagCluster{fixture.Instance{Cluster: c, Owner: fixture.ServerNamed(c, "m2")}, fixture.ServerNamed(c, "m1"), disk}
	post := fixture.EmptyInstance("c1")
	post.Start = false
	b.MustRun("POST", "?target=m2", post)
	return b
}

// onSlowOwner runs a test once with a slow disk on m2, and once with a late apply.
func onSlowOwner(t *testing.T, test func(t *testing.T, b lagCluster)) {
	for name, slowDown := range map[string]func(lagCluster){
		"slow disk":  func(b lagCluster) { b.disk.take(1200 * time.Millisecond) },
		"late apply": func(b lagCluster) { b.Owner.Lag(fixture.Lag) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				b := newLagCluster(t)
				slowDown(b)
				test(t, b)
			})
		})
	}
}

func (b lagCluster) power(via *clustertest.Server, action string) error {
	return via.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: action, Force: action == "stop"})
}

func (b lagCluster) setInProfile(key, value string) {
	b.T.Helper()
	if err := b.leader.Do(b.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{Config: api.ConfigMap{key: value}}, nil); err != nil {
		b.T.Fatal(err)
	}
}

// requireStable requires that m2 runs exactly the named instances, and neither starts nor stops one while it catches up. A
// power state that was written back after an offline action would have advanced the generation.
func (b lagCluster) requireStable(names ...string) {
	b.T.Helper()
	log := fixture.NewActionLog(b.Owner)
	time.Sleep(10 * time.Second) // virtual
	b.RequireConverged()
	if err, actions := errors.Join(fixture.CheckRunning(b.Owner, names...), fixture.CheckHostsMatchRows(b.Cluster)), log.Read(); err != nil || len(actions) > 0 {
		b.T.Errorf("%v; later actions: %v", err, actions)
	}
	if generation := fixture.InstanceRow(b.Owner, "c1").Generation; generation > 1 {
		b.T.Errorf("the member has acted offline: the generation is %d", generation)
	}
}

func TestStartAfterARestoreOnASlowOwnerRunsTheRestoredRoot(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		b.Snapshot("c1", "s")
		former := fixture.InstanceRow(b.leader, "c1").Root()
		b.MustRun("PUT", "/c1", api.InstancePut{Restore: "s"})
		fixture.Must(t, b.power(b.Owner, "start"))
		i := fixture.InstanceRow(b.leader, "c1")
		if root := b.Owner.Containers.Spec(i.ID).Root; i.Root() == former || !strings.Contains(root, i.Root()) {
			t.Errorf("the container runs on %s, and its root is %s", root, i.Root())
		}
		b.requireStable("c1")
	})
}

func TestStartOnASlowOwnerHasTheLatestConfiguration(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		id := fixture.InstanceRow(b.Owner, "c1").ID
		b.Set(api.ConfigMap{"security.privileged": "true"})
		time.Sleep(5 * time.Second) // virtual
		b.Set(api.ConfigMap{"security.privileged": "false"})
		fixture.Must(t, b.power(b.Owner, "start"))
		if b.Owner.Containers.Spec(id).Privileged {
			t.Error("the container runs privileged")
		}
		fixture.Must(t, b.power(b.Owner, "stop"))

		b.setInProfile("environment.V", "2") // another member acknowledges this
		fixture.Must(t, b.power(b.Owner, "start"))
		if got := b.Owner.Containers.Spec(id).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		b.requireStable("c1")
	})
}

func TestSlowOwnerDoesNotUndoAStop(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		fixture.Must(t, b.power(b.leader, "start"))
		time.Sleep(10 * time.Second) // virtual
		fixture.Must(t, b.power(b.leader, "stop"))
		b.requireStable()
	})
}

func TestOwnerThatRebootsWhileBehindStartsFromTheLatestState(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		fixture.Must(t, b.power(b.Owner, "start"))
		b.Owner.Kill()
		b.Owner.Containers.PowerCut()
		b.setInProfile("environment.V", "2")
		b.Owner.Lag(20 * time.Second) // longer than a new daemon waits for a quorum
		b.Owner.MustStart()
		b.Eventually("the container runs", func() error { return fixture.CheckRunning(b.Owner, "c1") })
		b.Owner.Lag(0)
		if got := b.Owner.Containers.Spec(fixture.InstanceRow(b.Owner, "c1").ID).Environment["V"]; got != "2" {
			t.Errorf("the container has V=%q", got)
		}
		b.requireStable("c1")
	})
}

func TestMemberThatIsFarBehindSaysSoAndChangesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newLagCluster(t)
		b.Owner.Lag(time.Hour)
		b.Timeout = time.Minute
		fixture.Must(t, fixture.SetConfig(b.leader, "user.x", "1"))
		if err := b.power(b.Owner, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(err.Error(), `"m2" is behind`) {
			t.Errorf("a start: %v", err)
		}
		if err := b.Owner.Do(b.Context(), "GET", "/1.0/instances/other", nil, nil); !errors.Is(err, api.MemberBehind) {
			t.Errorf("a request for an instance that the member does not know: %v", err)
		}
		var stale client.Stale
		c := b.Owner.ClientWith(client.Options{OnStale: func(s client.Stale) { stale = s }})
		defer c.Close()
		if _, _, err := c.Instance(b.Context(), "c1"); err != nil || stale.Reason != api.MemberBehind {
			t.Errorf("a description is marked %+v: %v", stale, err)
		}
		members, err := b.Owner.Members(b.Context())
		if err != nil || strings.Contains(members[0].Message, "quorum") || !strings.Contains(members[0].Message, "behind") {
			t.Errorf("the members are %+v: %v", members, err)
		}
		requireFindings(b.Owner)
		b.Owner.Lag(0)
		b.requireStable()
	})
}

func TestOwnerThatAFullDiskKeepsBehindStopsButDoesNotStart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newLagCluster(t)
		fixture.Must(t, b.power(b.Owner, "start"))
		b.disk.full.Store(true)
		b.setInProfile("environment.V", "2")
		fixture.Must(t, b.power(b.Owner, "stop"))
		if err := b.power(b.Owner, "start"); !errors.Is(err, api.MemberBehind) || !strings.Contains(api.AsError(err).Hint, "disk is full") {
			t.Errorf("a start from the older state: %v", err)
		}
		fixture.Must(t, fixture.CheckRunning(b.Owner))
		b.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "start", Force: true})
		fixture.Must(t, b.power(b.Owner, "stop"))
		b.disk.full.Store(false)
		b.Eventually("the stop is written back", func() error {
			return errors.Join(fixture.CheckRunning(b.Owner), fixture.CheckHostsMatchRows(b.Cluster))
		})
	})
}

func TestSlowMemberFindsWhatAnotherHasJustChanged(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		fixture.Must(t, b.leader.Do(b.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "new"}, nil))
		fixture.Must(t, b.Owner.Do(b.Context(), "GET", "/1.0/profiles/new", nil, nil))
		b.setInProfile("user.x", "1")
		var profile api.Profile
		if fixture.Must(t, b.Owner.Do(b.Context(), "GET", "/1.0/profiles/default", nil, &profile)); profile.Config["user.x"] != "1" {
			t.Errorf("the profile has %v", profile.Config)
		}
		fixture.Must(t, b.leader.Run(b.Context(), "POST", "/1.0/instances?target=m1", fixture.EmptyInstance("c2")))
		fixture.Must(t, b.Run("PUT", "/c2/state", api.InstanceStatePut{Action: "stop"}))
	})
}

func TestSlowMemberReportsThatAPoolHasFailed(t *testing.T) {
	onSlowOwner(t, func(t *testing.T, b lagCluster) {
		fixture.DefinePool(t, b.leader, "fast", b.Servers()...)
		fixture.FailAction(b.leader, "create", "storage-pool fast", fixture.ErrDiskFull)
		if err := fixture.CreatePool(b.Owner, "fast"); !errors.Is(err, api.EntityFailed) {
			t.Errorf("the creation has returned %v", err)
		}
	})
}
