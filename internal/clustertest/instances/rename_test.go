package instances_test

import (
	"context"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

func renameRunning(ctx context.Context, s *clustertest.Server, from, to string) error {
	return s.Run(ctx, "POST", "/1.0/instances/"+from, api.InstancePost{Name: to, Restart: true})
}

func TestRunningContainerIsRenamedOnlyWithARestart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		entry, owner := c.Servers()[0], c.Servers()[1]
		post := fixture.EmptyInstance("old")
		post.Ephemeral = true // a stop would delete it
		fixture.Must(t, entry.Run(c.Context(), "POST", "/1.0/instances?target="+owner.Host, post))
		err := entry.Run(c.Context(), "POST", "/1.0/instances/old", api.InstancePost{Name: "new"})
		fixture.RequireMentions(t, err, "Renaming of running instance not allowed")
		if hint := api.AsError(err).Hint; !strings.Contains(hint, "incus rename --restart old new") {
			t.Errorf("the hint is %q", hint)
		}

		fixture.Must(t, renameRunning(c.Context(), entry, "old", "new"))
		fixture.Must(t, fixture.CheckRunning(owner, "new"))
		fixture.Must(t, fixture.CheckConsistent(c))

		fixture.Must(t, entry.Run(c.Context(), "POST", "/1.0/instances?target="+owner.Host, withoutStart("idle")))
		fixture.Must(t, renameRunning(c.Context(), entry, "idle", "still-idle"))
		fixture.Must(t, fixture.CheckRunning(owner, "new"))
	})
}

func withoutStart(name string) api.InstancesPost {
	post := fixture.EmptyInstance(name)
	fixture.NotStarted(&post)
	return post
}

func TestRenameIsUndoneIfTheContainerDoesNotStart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		fixture.LaunchOn(s, "old")
		fixture.FailNextStart(fixture.InstanceRow(s, "old").ID, s)
		fixture.RequireMentions(t, renameRunning(c.Context(), s, "old", "new"), "was undone", "no such kernel feature")
		fixture.Must(t, fixture.CheckRunning(s, "old"))

		protect := map[string]any{"config": api.ConfigMap{"security.protection.start": "true"}}
		fixture.Must(t, s.Do(c.Context(), "PATCH", "/1.0/instances/old", protect, nil))
		fixture.RequireMentions(t, renameRunning(c.Context(), s, "old", "new"), "could not start again")
		fixture.Must(t, fixture.CheckRunning(s, "old"))
	})
}

func TestRenameEndsWithARunningContainerWhateverHappensDuringItsShutdown(t *testing.T) {
	for name, want := range map[string]string{"the client leaves": "new", "the name is taken": "old"} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				hold, caught, release := fixture.HoldAt(instances.PointStopped)
				c := fixture.NewClusterWithPool(t, 1, func(string) []func(*clustertest.Server) { return []func(*clustertest.Server){hold} })
				s := c.Servers()[0]
				fixture.LaunchOn(s, "old")
				ctx, leave := context.WithCancel(t.Context())
				defer leave()
				done := make(chan error, 1)
				go func() { done <- renameRunning(ctx, s, "old", "new") }()
				<-caught
				if !fixture.InstanceRow(s, "old").Running {
					t.Error("the desired state is stopped")
				}
				if want == "old" {
					fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances", withoutStart("new")))
				} else {
					leave()
				}
				close(release)
				if err := <-done; want == "old" {
					fixture.RequireMentions(t, err, "already exists")
				}
				c.Eventually("it runs", func() error { return fixture.CheckRunning(s, want) })
			})
		})
	}
}

func TestContainerRunsAfterACrashDuringItsRename(t *testing.T) {
	for point, want := range map[string]string{instances.PointStopped: "old", instances.PointStartRecorded: "new", instances.PointStarted: "new"} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				trap.Armed.Store(false)
				c := fixture.NewClusterWithPool(t, 1, fixture.TrapOn("m1", trap))
				s := c.Servers()[0]
				fixture.LaunchOn(s, "old")
				trap.Armed.Store(true)
				done := make(chan error, 1)
				go func() { done <- renameRunning(t.Context(), s, "old", "new") }()
				<-trap.Caught
				fixture.KillBlocked(c, s, trap.Release)
				<-done
				s.MustStart()
				c.Eventually("it runs", func() error { return fixture.CheckRunning(s, want) })
				c.Eventually("its row agrees", func() error { return fixture.CheckConsistent(c) })
			})
		})
	}
}
