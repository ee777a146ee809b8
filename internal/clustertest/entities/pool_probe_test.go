package entities_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// probedPart returns the part of the pool "local" on a server, as by knows it.
func probedPart(by *clustertest.Server, id string) state.EntityMember {
	row, _ := by.View().Pool("local")
	return row.Members[id]
}

func awaitPoolFailed(by *clustertest.Server, id string, want bool) {
	by.C.T.Helper()
	status := map[bool]state.EntityStatus{true: state.EntityUnavailable, false: state.EntityCreated}[want]
	by.C.Eventually("the pool is "+string(status), func() error {
		if part := probedPart(by, id); part.Failed != want || part.Status != status {
			return fmt.Errorf("%+v", part)
		}
		return nil
	})
}

// requirePoolStays requires that the pool's status does not change at any time within a duration.
func requirePoolStays(by *clustertest.Server, id string, d time.Duration) {
	by.C.T.Helper()
	before := probedPart(by, id)
	for end := time.After(d); ; {
		view := by.View()
		if now := probedPart(by, id); now.Status != before.Status || now.Failed != before.Failed {
			by.C.T.Fatalf("the pool has changed from %+v to %+v", before, now)
		}
		select {
		case <-view.WatchEntities():
		case <-end:
			return
		}
	}
}

//test:quick
func TestFailedPoolIsReportedUntilItsProbesPass(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		fixture.Virtual(t, func(t *testing.T) {
			c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
			if size == 1 {
				c.AddServer() // standalone
			} else {
				c = clustertest.New(t, size)
			}
			by, victim := c.Servers()[0], c.Servers()[size-1]
			id := by.View().Members()[size-1].ID
			fixture.MustCreatePool(t, by, "local")
			for _, condition := range []storage.Condition{storage.Full, storage.Exhausted, storage.Slow, storage.Inconclusive} {
				victim.Hardware.SetPoolHealth("local", storage.Health{Condition: condition})
				requirePoolStays(by, id, 12*time.Second)
			}

			victim.Hardware.FailPool("local")
			awaitPoolFailed(by, id, true)
			c.Eventually("the warning is raised", func() error {
				if got := by.View().OpenWarnings(state.WarnPool); len(got) != 1 || got[0].Severity != api.WarningHigh ||
					!strings.Contains(got[0].Message, "input/output error (repair the disk)") {
					return fmt.Errorf("%+v", got)
				}
				return nil
			})
			var diagnosis api.Diagnosis
			fixture.Must(t, by.Do(c.Context(), "GET", fmt.Sprint("/internal/cluster/doctor?standalone=", size == 1), nil, &diagnosis))
			if !slices.ContainsFunc(diagnosis.Findings, func(f api.Finding) bool {
				return f.Code == "pool_failed" && f.Severity == api.SeverityError
			}) {
				t.Errorf("findings: %+v", diagnosis.Findings)
			}

			// It can still be mounted, also by the next daemon.
			requirePoolStays(by, id, 12*time.Second)
			victim.Stop()
			victim.MustStart()
			awaitPoolFailed(by, id, true)
			requirePoolStays(by, id, 12*time.Second)

			victim.Hardware.RepairPool("local")
			awaitPoolFailed(by, id, false)
			c.Eventually("the warning is resolved", func() error {
				if got := by.View().OpenWarnings(state.WarnPool); len(got) > 0 {
					return fmt.Errorf("%+v", got)
				}
				return nil
			})
		})
	}
}

func TestChangeOfAFailedPoolWaitsForItsRecovery(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		by, victim := c.Servers()[0], c.Servers()[1]
		id := fixture.MemberID(by, victim.Host)
		fixture.MustCreatePool(t, by, "local")
		victim.Hardware.FailPool("local")
		awaitPoolFailed(by, id, true)
		put := api.StoragePoolPut{Config: api.ConfigMap{"user.a": "b"}}
		if err := by.Do(c.Context(), "PATCH", "/1.0/storage-pools/local", put, nil); err != nil {
			t.Fatal(err)
		}
		requirePoolStays(by, id, 12*time.Second)
		victim.Hardware.RepairPool("local")
		awaitPoolFailed(by, id, false)
		if config, _ := victim.Hardware.Has("storage-pool local"); config["user.a"] != "b" {
			t.Errorf("the pool has %v", config)
		}
	})
}

func TestFailedPoolIsReportedWhileItsQueueHangs(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		s := clustertest.New(t, 1).Servers()[0]
		fixture.MustCreatePool(t, s, "local")
		hanging, released := make(chan struct{}), make(chan struct{})
		defer close(released)
		s.Hardware.FailOn(func(action, _ string) error {
			if action == "create" {
				close(hanging)
				<-released
			}
			return nil
		})
		go func() {
			_ = s.Do(t.Context(), "POST", "/1.0/storage-pools/local/volumes/custom", api.StorageVolumesPost{Name: "v"}, nil)
		}()
		<-hanging
		s.Hardware.FailPool("local")
		awaitPoolFailed(s, fixture.MemberID(s, s.Host), true)
	})
}

// A deadDisk is a Raft log whose writes fail, or hang until the test ends.
type deadDisk struct {
	raft.LogStore
	dead *atomic.Bool
	hang <-chan struct{} // nil if it fails at once
}

func (d deadDisk) StoreLogs(logs []*raft.Log) error {
	if !d.dead.Load() {
		return d.LogStore.StoreLogs(logs)
	}
	if d.hang != nil {
		<-d.hang
	}
	return syscall.EIO
}

func TestFailedPoolIsReportedWhenTheLogIsOnTheSameDisk(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"leader", "follower", "leader first log", "follower first log", "leader hangs", "follower hangs", "leader partitioned",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
				var hang chan struct{}
				if strings.HasSuffix(name, "hangs") {
					hang = make(chan struct{})
					defer close(hang)
				}
				dead := map[*clustertest.Server]*atomic.Bool{}
				for i := range 3 {
					disk := new(atomic.Bool)
					s := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return deadDisk{l, disk, hang} }))
					dead[s] = disk
					if i == 0 {
						s.MustBootstrap()
					} else {
						s.MustJoin(c.Servers()[0])
					}
				}
				fixture.RequireRolesSettled(t, c)
				victim := c.Leader()
				other := slices.DeleteFunc(c.Servers(), func(s *clustertest.Server) bool { return s == victim })[0]
				if strings.HasPrefix(name, "follower") {
					victim, other = other, victim
				}
				fixture.MustCreatePool(t, other, "local")
				c.RequireConverged()
				id := fixture.MemberID(other, victim.Host)

				dead[victim].Store(true)
				victim.Hardware.FailPool("local")
				switch {
				case strings.HasSuffix(name, "first log"):
					_ = fixture.SetConfig(other, "user.x", "1")
				case strings.HasSuffix(name, "partitioned"):
					c.Net.Isolate(victim.Host, "m1", "m2", "m3")
					_ = fixture.SetConfig(victim, "user.x", "1")
					c.Advance(20 * time.Second) // the partition lasts
					c.Net.Heal()
				}
				awaitPoolFailed(other, id, true)
				if hang != nil {
					return
				}
				if reason, err := victim.WaitForEnd(c.Context()); err != nil || reason == nil {
					t.Errorf("the daemon has ended with %v, %v", reason, err)
				}
			})
		})
	}
}
