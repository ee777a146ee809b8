package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

func TestFencedServerManagesItsContainersAndReturnsWithItsDecisions(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		m2 := d.Server
		create("stopped", nil)
		create("started", fixture.NotStarted)
		m1 := disasters["recovery"](c, fixture.ServerNamed(c, "m1"), m2, fixture.ServerNamed(c, "m3"))
		d.MustPower(c, "stop stopped", "start started", "restart started")
		m2.Kill()
		m2.Containers.PowerCut()
		m2.MustStart()
		c.Eventually("autostart", func() error { return fixture.CheckRunning(m2, "started") })

		d.Read()
		if err := m2.Join(c.Context(), fixture.ReplacementToken(m1, "m2")); err != nil {
			t.Fatal(err)
		}
		c.Consistently(time.Minute, "no container starts or stops after the return", d.CheckEmpty)
		if err := errors.Join(fixture.CheckRunning(m2, "started"), fixture.CheckHostsMatchRows(c)); err != nil {
			t.Error(err)
		}
	})
}

// A proposal commits, but m2 is partitioned before it learns of that, and starts the container from its stale row.
func TestCommittedChangeWinsOverALocalStart(t *testing.T) {
	const newRoot = "0e6f8f3c-6c1c-4d0b-9d59-3f4a1f0c2b7e"
	type proposeFunc func(kind string, body any)
	for name, test := range map[string]struct {
		change func(i *state.Instance, propose proposeFunc)
		roots  []string
	}{
		"deleted": {change: func(i *state.Instance, propose proposeFunc) {
			propose(state.KindInstanceDelete, state.InstanceDelete{ID: i.ID, Generation: i.Generation})
		}},
		"root replaced": {roots: []string{newRoot}, change: func(i *state.Instance, propose proposeFunc) {
			propose(state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Spare: newRoot})
			propose(state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Spare: newRoot, Switch: true})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, d, create := fixture.NewClusterWithActionLog(t)
				m2 := d.Server
				create("c1", fixture.NotStarted)
				for _, id := range test.roots {
					if err := m2.Containers.CreateVolume(c.Context(), storage.Pool{}, storage.ContainerVolume(id), nil); err != nil {
						t.Fatal(err)
					}
				}
				c.RequireConverged()
				c.Net.CutOneWay("m1", "m2")
				c.Net.CutOneWay("m3", "m2")
				test.change(fixture.StaleInstanceRow(m2, "c1"), func(kind string, body any) {
					ctx, cancel := context.WithTimeout(c.Context(), 50*time.Millisecond)
					defer cancel()
					if err := m2.Propose(ctx, kind, body); !errors.Is(err, api.OutcomeUnknown) {
						t.Fatalf("%s: %v", kind, err)
					}
				})
				c.Net.Isolate("m2", "m1", "m3")
				d.MustPower(c, "start c1")

				c.Net.Heal()
				c.Settles(time.Minute, "m2 stops the container", func() error {
					if running, roots := m2.Containers.Running(), m2.Containers.Roots(); len(running) > 0 || !slices.Equal(roots, test.roots) {
						return fmt.Errorf("m2 runs %v and has the volumes %v, want only the volumes %v", running, roots, test.roots)
					}
					return nil
				})
				if err := fixture.CheckHostsMatchRows(c); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
