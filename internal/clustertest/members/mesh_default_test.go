package members_test

import (
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func installWireGuard(implementation string, servers ...*clustertest.Server) {
	for _, s := range servers {
		s.WireGuard.Install(implementation)
	}
}

func createOverlay(s *clustertest.Server, name, subnet string) error {
	config := api.ConfigMap{"bridge.mode": "overlay", "ipv4.address": subnet, "ipv6.address": "none"}
	return s.Do(s.C.Context(), "POST", "/1.0/networks", api.NetworksPost{Name: name, NetworkPut: api.NetworkPut{Config: config}}, nil)
}

func setNetwork(s *clustertest.Server, path, key, value string) error {
	return s.Do(s.C.Context(), "PATCH", "/1.0/networks/"+path, api.NetworkPut{Config: api.ConfigMap{key: value}}, nil)
}

func checkMesh(s *clustertest.Server, want bool) func() error {
	return func() error { return fixture.CheckEqual(s.View().HasMesh(), want) }
}

func TestFirstOverlayEnablesTheMeshOrIsRefused(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		first, last := c.Servers()[0], c.Servers()[2]
		installWireGuard(api.MeshUserspace, c.Servers()[:2]...)
		err := createOverlay(first, "net0", "10.7.0.1/24")
		fixture.RequireMentions(t, err, last.Host+": The kernel has no WireGuard")
		if _, exists := first.View().Network(api.DefaultProject, "net0"); exists || first.View().HasMesh() {
			t.Fatal("the refused request has changed the cluster")
		}

		installWireGuard(api.MeshUserspace, last)
		fixture.Must(t, first.Do(c.Context(), "POST", "/1.0/networks?target="+last.Host, api.NetworksPost{Name: "partial"}, nil))
		if err := createOverlay(first, "partial", "10.8.0.1/24"); err == nil || first.View().HasMesh() {
			t.Fatalf("a creation with the result %v has left a mesh", err)
		}

		fixture.Must(t, createOverlay(first, "net0", "10.7.0.1/24"))
		fixture.Must(t, fixture.SetConfig(first, state.MeshEnabled, ""))
		own := api.ConfigMap{"core.https_address": first.Address(), "cluster.https_address": first.Address()}
		fixture.Must(t, first.Do(c.Context(), "PUT", "/1.0", api.ServerPut{Config: own}, nil))
		fixture.RequireMentions(t, setNetwork(first, "net0?target="+last.Host, "overlay.address", "192.0.2.3"), "has no effect")
		if view := first.View(); !view.HasMesh() || len(view.ClearOverlays()) > 0 {
			t.Fatal("the overlay is not on the mesh")
		}

		fixture.Must(t, fixture.SetConfig(first, state.MeshEnabled, "false"))
		fixture.Must(t, createOverlay(first, "net1", "10.9.0.1/24"))
		c.Consistently(time.Minute, "the mesh stays off", checkMesh(first, false))
		if fixture.FindingCodes(t, first)["overlay_unencrypted"] {
			t.Error("the doctor reports the clear text that was asked for")
		}
		fixture.Must(t, fixture.SetConfig(first, state.MeshEnabled, ""))
		fixture.Must(t, checkMesh(first, true)())
	})
}

func TestMemberWithoutLinksGetsNothingOnAnOverlay(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		first := c.Servers()[0]
		installWireGuard(api.MeshKernel, first)
		fixture.Must(t, createOverlay(first, "net0", "10.7.0.1/24"))
		second := c.AddServer()
		second.MustJoin(first) // without any WireGuard
		create := func(query string, post api.InstancesPost) error {
			return first.Run(c.Context(), "POST", "/1.0/instances"+query, post)
		}
		onSecond := "?target=" + second.Host
		move := func() error {
			return first.Run(c.Context(), "POST", "/1.0/instances/a"+onSecond, api.InstancePost{Name: "a", Migration: true})
		}

		for _, name := range []string{"a", "b"} {
			post := fixture.InstanceOnOverlay(name)
			post.Start = false
			fixture.Must(t, create("", post))
			fixture.Must(t, fixture.CheckEqual(fixture.InstanceLocation(t, first, name), first.Host))
		}
		fixture.RequireMentions(t, create(onSecond, fixture.InstanceOnOverlay("c")), "links in the mesh")
		fixture.RequireMentions(t, move(), "links in the mesh")
		fixture.Must(t, create(onSecond, fixture.EmptyInstance("plain")))
		nic := map[string]any{"devices": map[string]any{"eth0": map[string]string{"type": "nic", "network": "net0"}}}
		fixture.RequireMentions(t, first.Do(c.Context(), "PATCH", "/1.0/instances/plain", nic, nil), "links in the mesh")

		replicated := map[string]any{"config": map[string]string{state.ReplicationInterval: "1m"}}
		fixture.Must(t, first.Do(c.Context(), "PATCH", "/1.0/instances/b", replicated, nil))
		holderIs := func(want string) func() error {
			return func() error {
				r, _ := first.View().Replication(fixture.InstanceRow(first, "b").ID)
				return fixture.CheckEqual(r.Receiver(), want)
			}
		}
		second.WireGuard.Blocked.Store(true)
		installWireGuard(api.MeshKernel, second)
		c.Consistently(time.Minute, "b has no holder", holderIs(""))

		second.WireGuard.Blocked.Store(false)
		c.EventuallyWithin(2*time.Minute, "the new member holds b", holderIs(fixture.MemberID(first, second.Host)))
		fixture.Must(t, move())
	})
}

//test:long
func TestMemberThatLosesItsLinksGetsNothingNewOnAnOverlay(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		first, second, third := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		installWireGuard(api.MeshKernel, c.Servers()...)
		fixture.Must(t, createOverlay(first, "net0", "10.7.0.1/24"))
		createOn := func(s *clustertest.Server, name string) error {
			post := fixture.InstanceOnOverlay(name)
			post.Start = false
			return first.Run(c.Context(), "POST", "/1.0/instances?target="+s.Host, post)
		}
		configure := func(key, value string) {
			fixture.Must(t, first.Do(c.Context(), "PATCH", "/1.0/instances/a", map[string]any{"config": map[string]string{key: value}}, nil))
		}
		holderIs := func(want *clustertest.Server) func() error {
			return func() error {
				r, _ := first.View().Replication(fixture.InstanceRow(first, "a").ID)
				return fixture.CheckEqual(r.Receiver(), fixture.MemberID(first, want.Host))
			}
		}
		fixture.Must(t, createOn(first, "a"))
		configure(state.ReplicationInterval, "1m")
		c.Eventually("the second member holds a", holderIs(second))

		second.WireGuard.Blocked.Store(true)
		c.EventuallyWithin(5*time.Minute, "the third member holds a", holderIs(third))
		fixture.RequireMentions(t, createOn(second, "b"), "links in the mesh")
		fixture.Must(t, createOn(third, "b"))

		second.WireGuard.Blocked.Store(false)
		c.EventuallyWithin(2*time.Minute, "the second member gets instances again", func() error { return createOn(second, "c") })
	})
}

func TestMemberThatReturnsFromAPartitionHasTimeToRestoreItsLinks(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		first, second := c.Servers()[0], c.Servers()[1]
		installWireGuard(api.MeshKernel, c.Servers()...)
		fixture.Must(t, createOverlay(first, "net0", "10.7.0.1/24"))
		isLost := func(want bool) func() error {
			return func() error {
				m, _ := first.View().MemberByName(second.Host)
				return fixture.CheckEqual(m.MeshLost, want)
			}
		}
		second.WireGuard.Blocked.Store(true)
		c.Net.Isolate(second.Host, first.Host, c.Servers()[2].Host)
		c.Advance(time.Minute)
		c.Net.Heal()
		c.Consistently(25*time.Second, "the probes during the partition do not count", isLost(false))
		c.EventuallyWithin(2*time.Minute, "the later ones do", isLost(true))
	})
}

func TestOverlayOfAnUpgradedClusterSwitchesWhenNothingWouldSuffer(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, _ := fixture.NewClusterWithOverlay(t, "10.7.0.1/24")
		first, last := c.Servers()[0], c.Servers()[2]
		installWireGuard(api.MeshKernel, c.Servers()...)
		fixture.Must(t, setNetwork(first, "net0", "bridge.mtu", "1450"))
		// Release 0.5.0 leaves an overlay without the key.
		fixture.Must(t, first.Propose(c.Context(), state.KindConfigSet, state.ConfigSet{Set: map[string]string{state.MeshEnabled: ""}}))
		requireClearText := func(while string) {
			t.Helper()
			c.Consistently(time.Minute, "no mesh while "+while, checkMesh(first, false))
			d, err := fixture.Diagnose(first)
			if !slices.ContainsFunc(d.Findings, func(f api.Finding) bool { return f.Code == "overlay_unencrypted" && f.Severity == api.SeverityError }) {
				t.Fatalf("while %s, the doctor reports %v, %v", while, fixture.FindingSummaries(d), err)
			}
		}
		requireClearText("the MTU is too large")
		fixture.RequireMentions(t, createOverlay(first, "net1", "10.8.0.1/24"), "bridge.mtu of network net0 exceeds 1350")

		installWireGuard(api.MeshUserspace, last)
		fixture.Must(t, setNetwork(first, "net0", "bridge.mtu", "1350"))
		requireClearText("a kernel has no WireGuard")

		first.WireGuard.Blocked.Store(true)
		installWireGuard(api.MeshKernel, last)
		requireClearText("a link is down")

		first.WireGuard.Blocked.Store(false)
		c.EventuallyWithin(5*time.Minute, "the mesh is enabled", checkMesh(first, true))
		if fixture.FindingCodes(t, first)["overlay_unencrypted"] {
			t.Error("the doctor still reports clear text")
		}
	})
}

func TestOverlayOfAnUpgradedClusterOfOneSwitchesBeforeTheNextJoin(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		installWireGuard(api.MeshKernel, s)
		fixture.Must(t, fixture.SetConfig(s, state.MeshEnabled, "false"))
		fixture.Must(t, createOverlay(s, "net0", "10.7.0.1/24"))
		fixture.Must(t, s.Propose(c.Context(), state.KindConfigSet, state.ConfigSet{Set: map[string]string{state.MeshEnabled: ""}}))
		c.Eventually("the mesh is enabled", checkMesh(s, true))
	})
}

func TestBootstrapRefusesAnOverlayThatDoesNotFitTheMesh(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 0)
		s := c.AddServer()
		fixture.Must(t, createOverlay(s, "net0", "10.7.0.1/24"))
		fixture.Must(t, setNetwork(s, "net0", "bridge.mtu", "1450"))
		fixture.Must(t, fixture.SetConfig(s, "core.https_address", s.Address()))
		bootstrap := func() error {
			return s.Run(c.Context(), "PUT", "/1.0/cluster", api.ClusterPut{Cluster: api.Cluster{ServerName: s.Host, Enabled: true}})
		}
		fixture.RequireMentions(t, bootstrap(), "no WireGuard")
		installWireGuard(api.MeshKernel, s)
		fixture.RequireMentions(t, bootstrap(), "bridge.mtu of network net0 exceeds 1350")
		fixture.Must(t, setNetwork(s, "net0", "bridge.mtu", ""))
		s.MustBootstrap()
		fixture.Must(t, checkMesh(s, true)())
		fixture.RequireMentions(t, setNetwork(s, "net0", "bridge.mtu", "1450"), "up to 1350 bytes")
	})
}
