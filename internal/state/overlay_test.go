package state

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

// withBridge returns three members with the pool "local" and the bridge br0. settings are KEY=VALUE.
func withBridge(t testing.TB, settings ...string) *world {
	w := newCluster(t)
	for _, n := range []string{"2", "3"} {
		w.joinOverlay(n)
	}
	w.must(KindConfigSet, ConfigSet{Set: map[string]string{MeshEnabled: "false"}})
	w.createBridge(settings...)
	return w
}

func (w *world) createBridge(settings ...string) {
	for _, e := range []EntityCreate{
		{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir"},
		{ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge", Config: withSettings(nil, settings)},
	} {
		for _, m := range w.s.View().Members() {
			w.must(KindEntityDefine, EntityDefine{ID: e.ID, Kind: e.Kind, Project: e.Project, Name: e.Name, Type: e.Type, MemberID: m.ID})
		}
		w.must(KindEntityCreate, e)
	}
	w.reportBridge(EntityCreated)
}

func withOverlay(t testing.TB, settings ...string) *world {
	return withBridge(t, append([]string{"bridge.mode=overlay", "ipv4.address=10.0.0.1/24"}, settings...)...)
}

func (w *world) joinOverlay(n string) { w.join("id"+n, "node"+n, "fp"+n) }

func withSettings(config map[string]string, settings []string) map[string]string {
	config = WithoutEmpty(config)
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		config[key] = value
	}
	return config
}

func (w *world) reportBridge(status EntityStatus) {
	e, _ := w.s.View().Entity("br0")
	for _, id := range e.memberIDs() {
		w.must(KindEntityReport, EntityReport{ID: e.ID, MemberID: id, Revision: e.Revision, Status: status})
	}
}

func (w *world) bridgeUpdate(settings ...string) EntityUpdate {
	e, _ := w.s.View().Entity("br0")
	return EntityUpdate{ID: e.ID, Expect: e.Hash(), Config: withSettings(e.Config, settings)}
}

// onBridge returns the creation of the instance cN with the ID iN and a NIC on br0. settings are options of the NIC.
func onBridge(n int, member string, settings ...string) InstanceCreate {
	b := container(fmt.Sprint("i", n), fmt.Sprint("c", n))
	b.Instance.MemberID = member
	b.Instance.Config = map[string]string{"volatile.eth0.hwaddr": macOf(n)}
	b.Instance.Devices["eth0"] = withSettings(map[string]string{"type": "nic", "network": "br0"}, settings)
	return b
}

func macOf(n int) string { return fmt.Sprintf("10:66:6a:00:%02x:%02x", n>>8, n&0xff) }

func (w *world) launchOnBridge(n int, member string, settings ...string) {
	w.t.Helper()
	w.must(KindInstanceCreate, onBridge(n, member, settings...))
	w.must(KindInstanceSettle, InstanceSettle{ID: fmt.Sprint("i", n), Start: true})
}

func (w *world) endpoint(instance string) Endpoint {
	w.t.Helper()
	e, ok := w.s.View().EndpointOf(instance, "eth0")
	if !ok {
		w.t.Fatalf("%s has no endpoint", instance)
	}
	return *e
}

// conflict checks that a command is rejected with all texts, and changes no endpoint.
func (w *world) conflict(kind string, body any, texts ...string) {
	w.t.Helper()
	before := w.s.View()
	err := w.refused(api.BadRequest, kind, body)
	for _, text := range texts {
		if !strings.Contains(err.Message, text) {
			w.t.Errorf("%s: %q lacks %q", kind, err.Message, text)
		}
	}
	if keys, _ := w.s.View().ChangedEndpoints(before); len(keys) > 0 {
		w.t.Errorf("%s was rejected, and changed %q", kind, keys)
	}
}

func TestOverlayAllocatesEveryAddressOnce(t *testing.T) {
	t.Parallel()
	w := withOverlay(t, "ipv4.address=10.0.0.1/27", "ipv6.address=fd42::1/64")
	const free = 32 - 2 - 1 - 3 // network and broadcast, gateway, members
	seen := map[string]bool{"10.0.0.0": true, "10.0.0.1": true, "10.0.0.31": true}
	for n := range free {
		w.launchOnBridge(n, fmt.Sprint("id", 1+n%3))
	}
	for _, e := range w.s.View().Endpoints("br0") {
		if seen[e.IPv4] || seen[e.IPv6] || !netip.MustParsePrefix("10.0.0.0/27").Contains(netip.MustParseAddr(e.IPv4)) {
			t.Errorf("%+v", e)
		}
		seen[e.IPv4], seen[e.IPv6] = true, true
	}
	if got := w.endpoint("i1").IPv6; got != "fd42::1266:6aff:fe00:1" {
		t.Errorf("SLAAC address: %s", got)
	}
	w.conflict(KindInstanceCreate, onBridge(99, "id1"), `No free IPv4 address on network "br0"`)
	if _, ok := w.s.View().Instance("i99"); ok {
		t.Error("the instance exists")
	}

	// A member can join nevertheless, and gets the next address that is released.
	w.joinOverlay("4")
	released := w.endpoint("i0").IPv4
	w.must(KindInstancePower, InstancePower{ID: "i0"})
	w.must(KindInstanceDelete, InstanceDelete{ID: "i0"})
	if host, ok := w.s.View().HostEndpoint("br0", "id4"); !ok || host.IPv4 != released {
		t.Errorf("the new member has %+v, want %s", host, released)
	}

	var snapshot bytes.Buffer
	restored := New()
	if err := w.s.View().Persist(&snapshot); err != nil {
		t.Fatal(err)
	}
	if err := restored.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	if e, ok := restored.View().EndpointAt("br0", netip.MustParseAddr(w.endpoint("i5").IPv4)); !ok || *e != w.endpoint("i5") {
		t.Errorf("after a restore: %+v", e)
	}
}

func TestEndpointFollowsItsInstance(t *testing.T) {
	t.Parallel()
	w := withOverlay(t, "ipv4.dhcp.ranges=10.0.0.200-10.0.0.254", "ipv6.address=fd42::1/64", "ipv6.dhcp.stateful=true", "ipv6.dhcp.ranges=fd42::10-fd42::10")
	if host, _ := w.s.View().HostEndpoint("br0", "id1"); host.IPv4 != "10.0.0.199" {
		t.Errorf("a member has %s, and not the highest address outside the range", host.IPv4)
	}
	w.launchOnBridge(1, "id1")
	want, before := w.endpoint("i1"), w.s.View()
	if want.IPv4 < "10.0.0.200" || len(want.IPv4) != 10 || want.IPv6 != "fd42::10" {
		t.Errorf("outside the ranges: %+v", want)
	}
	w.conflict(KindInstanceCreate, onBridge(2, "id1"), "No free IPv6 address")
	w.must(KindInstancePower, InstancePower{ID: "i1"})
	if keys, known := w.s.View().ChangedEndpoints(before); len(keys) > 0 || !known {
		t.Errorf("a stop has changed %q", keys)
	}
	w.must(KindInstanceRename, InstanceRename{ID: "i1", Name: "Web"})
	w.must(KindInstanceAssign, InstanceAssign{ID: "i1", MemberID: "id2"})
	if want.Name, want.MemberID = "web", "id2"; w.endpoint("i1") != want {
		t.Errorf("got %+v, want %+v", w.endpoint("i1"), want)
	}
	if keys, _ := w.s.View().ChangedEndpoints(before); !slices.Equal(distinct(keys), []string{want.Key()}) {
		t.Errorf("changed: %q", keys)
	}
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Generation: 1, Gone: true})
	w.must(KindEntityDelete, EntityDelete{ID: "br0"})
	if v := w.s.View(); len(v.Endpoints("br0"))+len(v.Overlays()) > 0 {
		t.Errorf("left: %v, %v", v.Endpoints("br0"), v.Overlays())
	}
}

func TestOverlayValuesAreUniqueAcrossMembersAndProjects(t *testing.T) {
	t.Parallel()
	w := withOverlay(t)
	w.launchOnBridge(1, "id1")
	w.conflict(KindInstanceCreate, onBridge(2, "id2", "ipv4.address="+w.endpoint("i1").IPv4), "IP address", `with instance "c1"`)
	w.conflict(KindInstanceCreate, onBridge(2, "id2", "hwaddr="+strings.ToUpper(macOf(1))), "MAC address")
	w.conflict(KindInstanceCreate, onBridge(2, "id2", "security.port_isolation=true"), "security.port_isolation")
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "other"}})
	namesake := onBridge(2, "id2")
	namesake.Instance.Project, namesake.Instance.Name = "other", "C1"
	w.conflict(KindInstanceCreate, namesake, `DNS name "c1"`)
	w.must(KindEntityUpdate, w.bridgeUpdate("dns.mode=none"))
	w.must(KindInstanceCreate, namesake)

	// The rollback cannot be rejected, and does not block other commands.
	w.reportBridge(EntityErrored)
	if e := w.endpoint("i2"); !strings.Contains(e.Problem, "DNS name") || w.endpoint("i1").Name != "c1" {
		t.Errorf("%+v", e)
	}
	w.must(KindInstanceSettle, InstanceSettle{ID: "i2"})
	w.must(KindInstanceRename, InstanceRename{ID: "i2", Name: "c2"})
	if e := w.endpoint("i2"); e.Problem != "" || e.Name != "c2" {
		t.Errorf("%+v", e)
	}

	w.launchOnBridge(3, "id3", "ipv4.address=10.0.0.254")
	if host, _ := w.s.View().HostEndpoint("br0", "id1"); host.IPv4 == "" || host.IPv4 == "10.0.0.254" {
		t.Errorf("the member has not yielded its address: %+v", host)
	}
}

func TestCopyMayShareAnAddressUntilItStarts(t *testing.T) {
	t.Parallel()
	w := withOverlay(t)
	w.launchOnBridge(2, "id1", "ipv4.address=10.0.0.7")
	copied := onBridge(1, "id2", "ipv4.address=10.0.0.7")
	copied.Instance.Config["volatile.apply_template"] = "copy"
	w.must(KindInstanceCreate, copied)
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	w.must(KindEntityUpdate, w.bridgeUpdate("ipv4.dhcp.ranges=10.0.0.100-10.0.0.200")) // allocates all endpoints again
	if e := w.endpoint("i1"); e.IPv4 != "" || !strings.Contains(e.Problem, "10.0.0.7") || w.endpoint("i2").IPv4 != "10.0.0.7" {
		t.Errorf("the copy has %+v, and its source %+v", e, w.endpoint("i2"))
	}
	w.must(KindInstancePower, InstancePower{ID: "i2"})
	w.must(KindInstanceDelete, InstanceDelete{ID: "i2"})
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true})
	if e := w.endpoint("i1"); e.IPv4 != "10.0.0.7" || e.Problem != "" {
		t.Errorf("without its source, the copy has %+v", e)
	}
}

func TestProfileChangeAllocatesForAllItsInstancesOrNone(t *testing.T) {
	t.Parallel()
	w := withOverlay(t)
	w.must(KindProfileCreate, ProfileCreate{Profile: Profile{Project: "default", Name: "net"}})
	for _, id := range []string{"i1", "i2"} {
		b := container(id, id)
		b.Instance.Profiles = []string{"net"}
		w.must(KindInstanceCreate, b)
	}
	update := func(nic map[string]string) ProfileUpdate {
		p, _ := w.s.View().Profile("default", "net")
		return ProfileUpdate{Profile: Profile{Project: "default", Name: "net", Devices: map[string]map[string]string{"eth0": nic}}, Expect: p.Hash()}
	}
	w.conflict(KindProfileUpdate, update(map[string]string{"type": "nic", "network": "br0", "ipv4.address": "10.0.0.7"}), "10.0.0.7")
	w.must(KindProfileUpdate, update(map[string]string{"type": "nic", "nictype": "bridged", "parent": "br0"}))
	if one, two := w.endpoint("i1"), w.endpoint("i2"); one.IPv4 == "" || one.IPv4 == two.IPv4 {
		t.Errorf("%+v, %+v", one, two)
	}
	w.must(KindProfileUpdate, update(map[string]string{"type": "none"}))
	if left := w.s.View().InstanceEndpoints("i1"); len(left) > 0 {
		t.Errorf("left: %+v", left[0])
	}
}

func TestFormerAddressStaysReservedWhileItsContainerRuns(t *testing.T) {
	t.Parallel()
	w := withOverlay(t)
	w.launchOnBridge(1, "id1", "ipv4.address=10.0.0.10")
	i := w.instance("i1")
	w.must(KindInstanceUpdate, InstanceUpdate{
		ID: "i1", Expect: i.Hash(), Profiles: i.Profiles, Config: i.Config, Devices: onBridge(1, "id1", "ipv4.address=10.0.0.11").Instance.Devices,
	})
	w.conflict(KindInstanceCreate, onBridge(2, "id2", "ipv4.address=10.0.0.10"), "already defined")
	w.must(KindInstancePower, InstancePower{ID: "i1"})
	w.launchOnBridge(2, "id2", "ipv4.address=10.0.0.10")
}

func TestRollbackRestoresOnlyTheAddressesOfItsOwnChange(t *testing.T) {
	t.Parallel()
	w := withOverlay(t, "ipv4.dhcp.ranges=10.0.0.2-10.0.0.9")
	w.launchOnBridge(1, "id1")
	for _, ranges := range []string{"10.0.0.20-10.0.0.29", "10.0.0.2-10.0.0.29"} {
		w.must(KindEntityUpdate, w.bridgeUpdate("ipv4.dhcp.ranges="+ranges))
		w.reportBridge(EntityCreated)
	}
	want := w.endpoint("i1").IPv4
	w.must(KindEntityUpdate, w.bridgeUpdate("ipv4.dhcp.ranges=10.0.0.2-10.0.0.39"))
	if w.reportBridge(EntityErrored); w.endpoint("i1").IPv4 != want {
		t.Errorf("the address has changed from %s to %s", want, w.endpoint("i1").IPv4)
	}
}

func TestConversionNamesConflictsAndKeepsLeases(t *testing.T) {
	t.Parallel()
	w := withBridge(t, "ipv4.address=10.0.0.1/24")
	w.launchOnBridge(1, "id1")
	w.launchOnBridge(2, "id2")
	w.launchOnBridge(3, "id3")
	w.launchOnBridge(4, "id1", "ipv4.address=10.0.0.40")
	convert := w.bridgeUpdate("bridge.mode=overlay")
	convert.Leases = map[string][]string{macOf(1): {"10.0.0.254"}, macOf(2): {"10.0.0.254"}, macOf(3): {"10.0.0.40"}}
	w.conflict(KindEntityUpdate, convert, "2 problems",
		`"10.0.0.254" already defined on another NIC: instance "c2" (eth0) conflicts with instance "c1"`, `"10.0.0.40"`)
	w.must(KindInstancePower, InstancePower{ID: "i1"})
	w.must(KindInstancePower, InstancePower{ID: "i3"})
	w.must(KindEntityUpdate, convert)
	w.reportBridge(EntityCreated)
	addresses := func() map[string]string {
		all := map[string]string{}
		for _, e := range w.s.View().Endpoints("br0") {
			if e.InstanceID != "" {
				all[e.IPv4] = e.InstanceID
			}
		}
		return all
	}
	want := addresses()
	if len(want) != 4 || want["10.0.0.254"] != "i2" || want["10.0.0.40"] != "i4" {
		t.Errorf("%v", want)
	}
	for _, change := range []string{"bridge.mode=standard", "ipv4.address=10.1.0.1/24", "ipv4.dhcp.ranges=10.0.0.2-10.0.0.9"} {
		w.must(KindEntityUpdate, w.bridgeUpdate(change))
		if w.reportBridge(EntityErrored); !maps.Equal(addresses(), want) {
			t.Errorf("after the rollback of %s: %v, want %v", change, addresses(), want)
		}
		w.reportBridge(EntityCreated)
	}
	w.conflict(KindEntityUpdate, w.bridgeUpdate("ipv4.dhcp.ranges=10.0.0.2-10.0.0.3"), "No free IPv4 address")
	w.must(KindEntityUpdate, w.bridgeUpdate("bridge.mode="))
	if w.reportBridge(EntityCreated); len(w.s.View().Endpoints("br0")) > 0 {
		t.Error("a standard bridge has endpoints")
	}
}

func TestOverlayMTUIsThatOfTheNarrowestMember(t *testing.T) {
	tunnel := func(address string, mtu int) Tunnel { return Tunnel{Address: address, MTU: mtu} }
	t.Parallel()
	w := withOverlay(t, "overlay.vni=7")
	e, _ := w.s.View().Entity("br0")
	for _, step := range []struct {
		member string
		tunnel Tunnel
		want   int
	}{
		{"id1", Tunnel{}, 1450}, {"id1", tunnel("192.0.2.1", 9000), 8950}, {"id2", tunnel("192.0.2.2", 1500), 1450},
		{"id3", tunnel("2001:db8::3", 1420), 1450}, {"id2", tunnel("2001:db8::2", 1500), 1350}, {"id2", tunnel("127.0.1.1", 0), 1350},
		{"id3", tunnel("192.0.2.3", 1280), 1280}, {"gone", tunnel("192.0.2.4", 9000), 1280},
	} {
		w.must(KindOverlayReport, OverlayReport{NetworkID: "br0", MemberID: step.member, Tunnel: step.tunnel})
		if got := w.s.View().OverlayMTU(e); got != step.want {
			t.Errorf("after %+v: %d", step, got)
		}
	}
	second := EntityCreate{ID: "br1", Kind: EntityNetwork, Project: "default", Name: "br1", Type: "bridge", Config: withSettings(e.Config, []string{"ipv4.address=none"})}
	for _, id := range e.memberIDs() {
		w.must(KindEntityDefine, EntityDefine{ID: "br1", Kind: EntityNetwork, Project: "default", Name: "br1", Type: "bridge", MemberID: id})
	}
	w.refused(api.ConfigInvalid, KindEntityCreate, second)
}

// Allocations stand for the cost, because they do not depend on the load of the machine.
func TestThousandthAddressCostsAtMostTwiceTheHundredth(t *testing.T) {
	w, n := withOverlay(t, "ipv4.address=10.0.0.1/22"), 0
	create := func() { n++; w.must(KindInstanceCreate, onBridge(n, "id1")) }
	costAt := func(count int) float64 {
		for n < count-20 {
			create()
		}
		return testing.AllocsPerRun(20, create)
	}
	if early, late := costAt(100), costAt(1000); late > 2*early {
		t.Errorf("%.0f allocations for the 100th address, %.0f for the 1000th", early, late)
	}
}
