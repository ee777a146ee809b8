package members_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// createBridge creates a bridge without NAT.
func createBridge(s *clustertest.Server, name, address string) error {
	post := api.NetworksPost{Name: name}
	post.Config = api.ConfigMap{"ipv4.address": address, "ipv6.address": "none"}
	return s.Do(s.C.Context(), "POST", "/1.0/networks", post, nil)
}

// setSubnet gives the server's bridge br0 the subnet 10.66.0.0/24, without NAT.
func (m *merger) setSubnet(t *testing.T) {
	put := api.NetworkPut{Config: api.ConfigMap{"ipv4.address": "10.66.0.1/24", "ipv6.address": "none"}}
	fixture.Must(t, m.server.Do(m.Context(), "PUT", "/1.0/networks/br0", put, nil))
}

func TestOnlyAProvenRouteRefusesABridge(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		m := newMerger(t, 2)
		m.setSubnet(t)
		fixture.Must(t, createBridge(m.member, "theirs", "10.77.0.1/24"))
		nic := map[string]any{"devices": map[string]api.ConfigMap{"eth1": {"type": "nic", "network": "theirs"}}}
		fixture.Must(t, m.member.Run(m.Context(), "PATCH", "/1.0/instances/web", nic))

		for gateway, s := range map[string]*clustertest.Server{"10.66.0.1": m.Servers()[1], "10.77.0.1": m.server} {
			s.Reaches.Set(gateway, true)
			want := map[string]string{"10.66.0.1": `"br0" is reachable from m2`, "10.77.0.1": `"theirs" is reachable from this server`}
			fixture.RequireMentions(t, m.join(), want[gateway])
			s.Reaches.Delete(gateway)
		}
		m.requireStandalone()

		plan, err := m.server.Client().DryRunJoin(m.Context(), api.JoinDryRunPost{ClusterPut: m.request()})
		fixture.Must(t, err)
		if warnings := strings.Join(plan.Warnings, "\n"); strings.Count(warnings, "has no NAT") != 2 {
			t.Errorf("the warnings are:\n%s", warnings)
		}
		fixture.Must(t, m.join())
	})
}

func TestNamesakeDoesNotTakeOverABridgeThatKeptItsName(t *testing.T) {
	for _, cause := range []string{"the rename fails once", "the rename keeps failing", "the cluster takes the name"} {
		t.Run(cause, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				hold, caught, release := fixture.HoldAt(join.PointBuilt)
				m, done := newMerger(t, 1, hold), make(chan error)
				m.setSubnet(t)
				fixture.Must(t, createBridge(m.member, "br0", "10.77.0.1/24"))
				m.server.Hardware.Plugged.Set("br0", true)
				var renames atomic.Int64
				var isRepaired atomic.Bool
				m.server.Hardware.FailOn(func(action, thing string) error {
					if action != "update" || thing != "network br1" {
						return nil
					}
					if renames.Add(1) == 1 || cause == "the rename keeps failing" && !isRepaired.Load() {
						return errors.New("nft has failed")
					}
					time.Sleep(time.Second) // the namesake's creation comes first
					return nil
				})
				put := m.request()
				put.Rename = append(put.Rename, api.JoinRename{Entity: "network", Name: "br0", NewName: "br1"})
				go func() { done <- m.server.Run(m.Context(), "PUT", "/1.0/cluster", put) }()
				<-caught
				if cause == "the cluster takes the name" {
					fixture.Must(t, createBridge(m.member, "br1", "10.88.0.1/24"))
				}
				close(release)
				if err := <-done; (err == nil) != (cause == "the rename fails once") {
					t.Errorf("the join: %v", err)
				}

				check := func(status state.EntityStatus, address string) error {
					row, _ := m.server.View().Network("default", "br0")
					self, _ := m.server.View().MemberByName("m2")
					config, _ := m.server.Hardware.Has("network br0")
					if part := row.Members[self.ID]; part.Status != status || config["ipv4.address"] != address {
						return fmt.Errorf("br0 has the address %s, and the part %+v", config["ipv4.address"], part)
					}
					return nil
				}
				if cause != "the rename fails once" {
					m.server.Stop()
					m.server.MustStart()
					time.Sleep(time.Minute)
					fixture.Must(t, check(state.EntityUnavailable, "10.66.0.1/24"))
					if running := m.server.Containers.Running(); len(running) != 2 {
						t.Errorf("%v run", running)
					}
				}
				switch cause {
				case "the rename keeps failing":
					nics := m.server.Containers.Spec(fixture.InstanceRow(m.member, "db").ID).NICs
					if len(nics) != 1 || !strings.Contains(nics[0].Description, `"br0"`) {
						t.Errorf("db has the NICs %+v", nics)
					}
					isRepaired.Store(true)
					retry := api.NetworkPut{Config: api.ConfigMap{"user.retry": "1"}}
					fixture.Must(t, m.member.Do(m.Context(), "PATCH", "/1.0/networks/br1", retry, nil))
				case "the cluster takes the name":
					m.server.Hardware.Plugged.Delete("br0")
					m.server.Hardware.FailOn(nil)
					m.Eventually("the namesake has the empty bridge", func() error {
						if config, _ := m.server.Hardware.Has("network br0"); config["ipv4.address"] == "10.66.0.1/24" {
							return errors.New("it has its old subnet")
						}
						return nil
					})
					return
				}
				m.Eventually("the namesake exists", func() error { return check(state.EntityCreated, "10.77.0.1/24") })
			})
		})
	}
}
