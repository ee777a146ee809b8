package entities_test

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestConcurrentLaunchesGetDistinctOverlayAddresses(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		const free = 128 - 2 - 1 - 3 // network and broadcast, gateway, members
		c, id := fixture.NewClusterWithOverlay(t, "10.0.0.1/25")
		all, errs := c.Servers(), make([]error, free+3)
		var launches sync.WaitGroup
		for n := range errs {
			launches.Go(func() {
				errs[n] = all[n%3].Run(c.Context(), "POST", "/1.0/instances", fixture.InstanceOnOverlay(fmt.Sprint("c", n)))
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
		fixture.RequireOverlayConverged(c, id, all...)
		c.Eventually("the refused launches have left nothing", func() error { return fixture.CheckHostsMatchRows(c) })
	})
}

//test:quick
func TestOverlayFollowsInstancesAndMembers(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, id := fixture.NewClusterWithOverlay(t, "10.0.0.1/24")
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		post := fixture.InstanceOnOverlay("web")
		post.Start = false
		must(m1.Run(c.Context(), "POST", "/1.0/instances?target=m1", post))
		i, _ := m1.View().InstanceNamed(api.DefaultProject, "web")
		before, _ := m1.View().EndpointOf(i.ID, "eth0")
		twin := fixture.InstanceOnOverlay("twin")
		twin.Devices["eth0"]["ipv4.address"] = before.IPv4
		if err := m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", twin); err == nil ||
			!strings.Contains(err.Error(), "already defined on another NIC") {
			t.Errorf("a static address that an instance on another member has: %v", err)
		}
		fixture.RequireOverlayConverged(c, id, m1, m2, m3)

		// m3 misses a change of the owner, and catches up.
		m3.Kill()
		owner, _ := m1.View().MemberByName("m2")
		body := state.InstanceAssign{ID: i.ID, Generation: i.Generation, MemberID: owner.ID}
		must(m1.Propose(c.Context(), state.KindInstanceAssign, body))
		if e, _ := m1.View().EndpointAt(id, netip.MustParseAddr(before.IPv4)); e == nil || e.MemberID != owner.ID {
			t.Errorf("the address belongs to %+v", e)
		}
		m3.MustStart()
		m4 := c.AddServer()
		must(fixture.JoinWith(m4, m1.MustToken(m4.Host), api.ClusterMemberConfigKey{
			Entity: "network", Name: "net0", Key: "overlay.address", Value: "198.51.100.4",
		}))
		fixture.RequireOverlayConverged(c, id, m1, m2, m3, m4)
		joined, _ := m1.View().MemberByName("m4")
		if cluster, _ := m2.Hardware.Overlay(id); cluster.Tunnels[joined.ID].String() != "198.51.100.4" ||
			cluster.Tunnels[owner.ID].String() != "192.0.2.2" {
			t.Errorf("tunnels: %v", cluster.Tunnels)
		}
		must(m1.Do(c.Context(), "DELETE", "/1.0/cluster/members/m3", nil, nil))
		fixture.RequireOverlayConverged(c, id, m1, m2, m4)
		if endpoints := m1.View().Endpoints(id); len(endpoints) != 4 {
			t.Errorf("%d endpoints for three members and one instance", len(endpoints))
		}
	})
}
