package clustertest_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/state"
)

// withOverlay returns a cluster of three with the overlay net0, and the network's ID.
func withOverlay(t *testing.T, subnet string) (*clustertest.Cluster, string) {
	t.Helper()
	c := withContainers(t, 3, unprepared)
	first := c.Servers()[0]
	var err error
	for _, s := range c.Servers() {
		err = errors.Join(err, first.Do(c.Context(), "POST", "/1.0/networks?target="+s.Host, api.NetworksPost{Name: "net0"}, nil))
	}
	post := api.NetworksPost{Name: "net0", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"bridge.mode": "overlay", "ipv4.address": subnet, "ipv6.address": "none"}}}
	if err = errors.Join(err, first.Do(c.Context(), "POST", "/1.0/networks", post, nil)); err != nil {
		t.Fatal(err)
	}
	row, _ := first.View().Network(api.DefaultProject, "net0")
	return c, row.ID
}

func instanceOnOverlay(name string) api.InstancesPost {
	post := emptyInstance(name)
	post.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "net0"}
	return post
}

// requireOverlayInStep waits until these hosts know each other's tunnels, and every endpoint of the state.
func requireOverlayInStep(c *clustertest.Cluster, id string, hosts ...*clustertest.Server) {
	c.T.Helper()
	c.Eventually("the hosts know the overlay", func() error {
		rows := hosts[0].View().Endpoints(id)
		for _, s := range hosts {
			cluster, endpoints := s.Hardware.Overlay(id)
			if len(cluster.Tunnels) != len(hosts) || cluster.MTU != 8950 || len(endpoints) != len(rows) {
				return fmt.Errorf("%s has %+v and %d of %d endpoints", s.Host, cluster, len(endpoints), len(rows))
			}
			for _, row := range rows {
				if e := endpoints[row.Key()]; e.Member != row.MemberID || e.IPv4 != row.IPv4 || e.Name != row.Name {
					return fmt.Errorf("%s has %+v for %+v", s.Host, e, row)
				}
			}
		}
		return nil
	})
}

func TestConcurrentLaunchesGetDistinctOverlayAddresses(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		const free = 128 - 2 - 1 - 3 // network and broadcast, gateway, members
		c, id := withOverlay(t, "10.0.0.1/25")
		all, errs := c.Servers(), make([]error, free+3)
		var launches sync.WaitGroup
		for n := range errs {
			launches.Go(func() {
				errs[n] = all[n%3].Run(c.Context(), "POST", "/1.0/instances", instanceOnOverlay(fmt.Sprint("c", n)))
			})
		}
		launches.Wait()
		refused := 0
		for _, err := range errs {
			if err != nil && strings.Contains(err.Error(), `No free IPv4 address on network "net0"`) {
				refused++
			} else if err != nil {
				t.Error(err)
			}
		}
		var leases []api.NetworkLease
		if err := all[1].Do(c.Context(), "GET", "/1.0/networks/net0/leases", nil, &leases); err != nil {
			t.Fatal(err)
		}
		addresses := map[string]bool{}
		for _, lease := range leases {
			addresses[lease.Address] = true
		}
		if refused != 3 || len(leases) != 126 || len(addresses) != 126 {
			t.Errorf("%d launches were refused; %d leases have %d addresses", refused, len(leases), len(addresses))
		}
		requireOverlayInStep(c, id, all...)
		c.Eventually("the refused launches have left nothing", func() error { return checkHostsMatchRows(c) })
	})
}

func TestOverlayFollowsInstancesAndMembers(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, id := withOverlay(t, "10.0.0.1/24")
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		post := instanceOnOverlay("web")
		post.Start = false
		must(m1.Run(c.Context(), "POST", "/1.0/instances?target=m1", post))
		i, _ := m1.View().InstanceNamed(api.DefaultProject, "web")
		before, _ := m1.View().EndpointOf(i.ID, "eth0")
		twin := instanceOnOverlay("twin")
		twin.Devices["eth0"]["ipv4.address"] = before.IPv4
		if err := m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", twin); err == nil || !strings.Contains(err.Error(), "already defined on another NIC") {
			t.Errorf("a static address that an instance on another member has: %v", err)
		}
		requireOverlayInStep(c, id, m1, m2, m3)

		// m3 misses a change of the owner, and catches up.
		m3.Kill()
		owner, _ := m1.View().MemberByName("m2")
		must(m1.Propose(c.Context(), state.KindInstanceAssign, state.InstanceAssign{ID: i.ID, Generation: i.Generation, MemberID: owner.ID}))
		if e, _ := m1.View().EndpointAt(id, netip.MustParseAddr(before.IPv4)); e == nil || e.MemberID != owner.ID {
			t.Errorf("the address belongs to %+v", e)
		}
		m3.MustStart()
		m4 := c.AddServer()
		must(joinWith(m4, m1.MustToken(m4.Host), api.ClusterMemberConfigKey{Entity: "network", Name: "net0", Key: "overlay.address", Value: "198.51.100.4"}))
		requireOverlayInStep(c, id, m1, m2, m3, m4)
		joined, _ := m1.View().MemberByName("m4")
		if cluster, _ := m2.Hardware.Overlay(id); cluster.Tunnels[joined.ID].String() != "198.51.100.4" || cluster.Tunnels[owner.ID].String() != "192.0.2.2" {
			t.Errorf("tunnels: %v", cluster.Tunnels)
		}
		must(m1.Do(c.Context(), "DELETE", "/1.0/cluster/members/m3", nil, nil))
		requireOverlayInStep(c, id, m1, m2, m4)
		if endpoints := m1.View().Endpoints(id); len(endpoints) != 4 {
			t.Errorf("%d endpoints for three members and one instance", len(endpoints))
		}
	})
}
