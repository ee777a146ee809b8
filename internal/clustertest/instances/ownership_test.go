package instances_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// reassign gives an instance of m2, with a copy of its root volume, to m1.
func reassign(t *testing.T, c *clustertest.Cluster, i *state.Instance) {
	t.Helper()
	m1 := fixture.ServerNamed(c, "m1")
	owner, _ := m1.View().MemberByName("m1")
	err := m1.Containers.CreateVolume(c.Context(), storage.Pool{}, storage.ContainerVolume(i.Root()), nil)
	if err == nil {
		body := state.InstanceAssign{ID: i.ID, Generation: i.Generation, MemberID: owner.ID}
		err = m1.Propose(c.Context(), state.KindInstanceAssign, body)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestFormerOwnerStopsAnInstanceKeepsItsDataAndChangesNothing(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, c *clustertest.Cluster, m2 *clustertest.Server, i *state.Instance){
		"online": func(t *testing.T, c *clustertest.Cluster, _ *clustertest.Server, i *state.Instance) {
			reassign(t, c, i)
		},
		"daemon killed": func(t *testing.T, c *clustertest.Cluster, m2 *clustertest.Server, i *state.Instance) {
			m2.Kill()
			c.Eventually("the others have a leader", func() error {
				return fixture.ServerNamed(c, "m1").Do(c.Context(), "PATCH", "/1.0", api.ServerPut{}, nil)
			})
			reassign(t, c, i)
			m2.MustStart()
		},
		"host rebooted": func(t *testing.T, c *clustertest.Cluster, m2 *clustertest.Server, i *state.Instance) {
			m2.Kill()
			m2.Containers.PowerCut()
			m2.Containers.FailOn(func(action, _ string) error {
				t.Errorf("%s on the former owner", action)
				return nil
			})
			reassign(t, c, i)
			m2.MustStart()
		},
		"partitioned": func(t *testing.T, c *clustertest.Cluster, _ *clustertest.Server, i *state.Instance) {
			c.Net.Isolate("m2", "m1", "m3")
			reassign(t, c, i)
			c.Net.Heal()
		},
		"during a slow shutdown": func(t *testing.T, c *clustertest.Cluster, m2 *clustertest.Server, i *state.Instance) {
			d := fixture.NewActionLog(m2)
			d.SetFailure("stop c1", true)
			result, begun := make(chan error), time.Now()
			go func() { result <- d.Power(c, "c1", api.InstanceStatePut{Action: "stop"}) }()
			c.Eventually("the shutdown has begun", func() error { return d.Has("stop c1") })
			reassign(t, c, i)
			if err := <-result; !errors.Is(err, api.NotOwner) || time.Since(begun) > 5*time.Second {
				t.Errorf("the stop ended after %s with %v", time.Since(begun), err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
				fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
				m1, m2 := fixture.ServerNamed(c, "m1"), fixture.ServerNamed(c, "m2")
				post := fixture.EmptyInstance("c1")
				post.Ephemeral = true // a fence must not count as the stop that deletes it
				if err := m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
					t.Fatal(err)
				}
				i, _ := m2.View().InstanceNamed("default", "c1")

				test(t, c, m2, i)
				c.Eventually("only the new owner runs it", func() error {
					if plugged := m2.Containers.Plugged(); len(plugged) > 0 {
						return fmt.Errorf("m2 has the NICs %v", plugged)
					}
					return errors.Join(fixture.CheckRunning(m1, "c1"), fixture.CheckRunning(m2))
				})
				for kind, body := range map[string]any{
					state.KindInstancePower:  state.InstancePower{ID: i.ID, Generation: i.Generation},
					state.KindInstanceDelete: state.InstanceDelete{ID: i.ID, Generation: i.Generation + 1},
				} {
					if err := m2.Propose(c.Context(), kind, body); !errors.Is(err, api.NotOwner) {
						t.Errorf("%s from the former owner: %v", kind, err)
					}
				}

				// Requests through the former owner reach the new one, and the deletion there spares the old volume.
				if err := m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}); err != nil {
					t.Fatal(err)
				}
				m2.Stop()
				m2.MustStart()
				c.Settles(time.Minute, "only the former owner keeps its volume", func() error {
					if kept := m2.Containers.Roots(); len(m1.Containers.Roots()) > 0 || !slices.Equal(kept, []string{i.Root()}) {
						return fmt.Errorf("m1 has the volumes %v, and m2 %v", m1.Containers.Roots(), kept)
					}
					return nil
				})
			})
		})
	}
}
