package state_test

import (
	"slices"
	"strings"
	"testing"

	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// A bridgeWorld has three members, the bridges br0 and br1 with NAT, and web and db on br0 of m1.
type bridgeWorld struct {
	controllertest.Rows
	br0     *state.Entity
	web, db *state.Instance
}

func newBridgeWorld() bridgeWorld {
	rows, _ := controllertest.Cluster()
	w := bridgeWorld{Rows: rows}
	w.br0 = w.addBridge("br0")
	w.addBridge("br1")
	w.web, w.db = w.launch("web", "br0"), w.launch("db", "br0")
	return w
}

func (w bridgeWorld) addBridge(name string) *state.Entity {
	e := &state.Entity{
		ID: name, Kind: state.EntityNetwork, Type: "bridge", Project: "default", Name: name, Created: true,
		Config:  map[string]string{"ipv4.address": "10.0.0.1/24", "ipv4.nat": "true"},
		Members: map[string]state.EntityMember{"id-1": {}, "id-2": {}, "id-3": {}},
	}
	w.Add("entity", e)
	return e
}

func (w bridgeWorld) launch(name string, bridges ...string) *state.Instance {
	i := w.AddInstance(name, "id-1")
	for _, bridge := range bridges {
		i.Devices[bridge] = map[string]string{"type": "nic", "network": bridge, "hwaddr": "10:66:6a:00:00:" + name}
	}
	return i
}

func (w bridgeWorld) addUplinks(members ...string) {
	for _, id := range members {
		w.br0.Members[id] = state.EntityMember{Config: map[string]string{"bridge.external_interfaces": "eth1"}}
	}
}

func (w bridgeWorld) addForward(member string, lessees map[string]string) {
	w.Add("forward", state.Forward{
		ForwardKey: state.ForwardKey{NetworkID: "br0", Listen: "192.0.2.9", MemberID: member},
		Config:     map[string]string{"target_address": "10.0.0.7"}, Lessees: lessees,
	})
}

func (w bridgeWorld) moveToClosedProject(i *state.Instance, name string) {
	w.Add("project", state.Project{Name: name, Config: map[string]string{"restricted": "true"}})
	i.Project = name
}

func TestInstancesThatAnOwnBridgeConnectsAreAGroup(t *testing.T) {
	isolate := func(all ...*state.Instance) {
		for _, i := range all {
			i.Devices["br0"]["security.port_isolation"] = "true"
		}
	}
	for name, test := range map[string]struct {
		change func(w bridgeWorld)
		want   string
	}{
		"one bridge":     {func(bridgeWorld) {}, "db web"},
		"another bridge": {func(w bridgeWorld) { w.launch("x", "br1") }, "db web"},
		"two NICs":       {func(w bridgeWorld) { w.launch("a", "br1"); w.launch("x", "br0", "br1") }, "a db web x"},
		"by its parent": {
			func(w bridgeWorld) {
				w.db.Devices["br0"] = map[string]string{"type": "nic", "nictype": "bridged", "parent": "br0"}
			}, "db web",
		},
		"an overlay":          {func(w bridgeWorld) { w.br0.Config["bridge.mode"] = "overlay" }, ""},
		"a switch on the LAN": {func(w bridgeWorld) { w.addUplinks("id-1", "id-2", "id-3"); clear(w.br0.Config) }, ""},
		"being deleted":       {func(w bridgeWorld) { w.db.Phase = state.InstanceDeleting }, ""},
		"one isolated port":   {func(w bridgeWorld) { isolate(w.db) }, "db web"},
		"only isolated ports": {func(w bridgeWorld) { isolate(w.db, w.web) }, ""},
		"a closed project":    {func(w bridgeWorld) { w.moveToClosedProject(w.db, "red") }, "db web"},
		"two closed projects": {func(w bridgeWorld) { w.moveToClosedProject(w.db, "red"); w.moveToClosedProject(w.web, "blue") }, ""},
	} {
		w := newBridgeWorld()
		test.change(w)
		view := w.View(t)
		var names []string
		if g := view.OwnBridges().Groups(view.InstancesOn("id-1"))["web"]; g != nil {
			for _, i := range g.Instances {
				names = append(names, i.Name)
			}
		}
		if slices.Sort(names); strings.Join(names, " ") != test.want {
			t.Errorf("%s: the group of web is %v, want %q", name, names, test.want)
		}
	}
}

func TestTieNamesItsCauseAndWhatConvertsTheBridge(t *testing.T) {
	const command = "; convert the bridge: incus network set br0 bridge.mode=overlay"
	set := func(pairs ...string) func(bridgeWorld) {
		return func(w bridgeWorld) {
			for pair := range slices.Chunk(pairs, 2) {
				w.br0.Config[pair[0]] = pair[1]
			}
		}
	}
	routed := func(change func(bridgeWorld)) func(bridgeWorld) {
		return func(w bridgeWorld) { set("ipv4.nat", "false")(w); change(w) }
	}
	static := func(i *state.Instance) { i.Devices["br0"]["ipv4.address"] = "10.0.0.7" }
	leasedBy := func(i *state.Instance) map[string]string {
		return map[string]string{"10.0.0.7": i.Devices["br0"]["hwaddr"]}
	}
	for name, test := range map[string]struct {
		change func(w bridgeWorld)
		// want is a part of the tie of web; "" if it has none.
		want string
	}{
		"NAT": {set(), ""},
		"a forward to its address": {
			func(w bridgeWorld) { static(w.web); w.addForward("id-1", nil) }, `a forward of bridge "br0" ties it to m1` + command,
		},
		"a forward to another":        {func(w bridgeWorld) { static(w.db); w.addForward("id-1", nil) }, ""},
		"a forward to its lease":      {func(w bridgeWorld) { w.addForward("id-1", leasedBy(w.web)) }, "a forward"},
		"a forward to another lease":  {func(w bridgeWorld) { w.addForward("id-1", leasedBy(w.db)) }, ""},
		"a forward to any lease":      {func(w bridgeWorld) { w.addForward("id-1", nil) }, "a forward"},
		"a forward of another member": {func(w bridgeWorld) { static(w.web); w.addForward("id-3", nil) }, ""},
		"no NAT":                      {set("ipv4.nat", ""), `(ipv4.nat=false) of bridge "br0" ties it to m1` + command},
		"no NAT for IPv6":             {set("ipv6.address", "2001:db8::1/64"), "ipv6.nat=false"},
		"no NAT, and no routing":      {set("ipv4.nat", "false", "ipv4.routing", "false"), ""},
		"routes of the bridge":        {set("ipv4.routes", "198.51.100.0/24"), "ipv4.routes"},
		"routes of the NIC":           {func(w bridgeWorld) { w.web.Devices["br0"]["ipv4.routes"] = "198.51.100.0/24" }, "ipv4.routes"},
		"a source address":            {set("ipv4.nat.address", "192.0.2.9"), "the ipv4.nat.address of"},
		"an overlay":                  {set("ipv4.nat", "false", "bridge.mode", "overlay"), ""},
		"an uplink": {
			func(w bridgeWorld) { w.addUplinks("id-1", "id-3") },
			"first incus network unset br0 bridge.external_interfaces --target m1, " +
				"and incus network unset br0 bridge.external_interfaces --target m3",
		},
		"an uplink on the target too": {func(w bridgeWorld) { w.addUplinks("id-1", "id-2") }, ""},
		"dynamic names":               {routed(set("dns.mode", "dynamic")), command + " dns.mode=managed"},
		"jumbo frames":                {routed(set("bridge.mtu", "9000")), "first incus network unset br0 bridge.mtu, then"},
		"jumbo frames of a NIC":       {routed(func(w bridgeWorld) { w.db.Devices["br0"]["mtu"] = "9000" }), "first unset the mtu"},
		"port isolation": {
			routed(func(w bridgeWorld) { w.db.Devices["br0"]["security.port_isolation"] = "true" }),
			"first unset security.port_isolation",
		},
		"one address twice": {
			routed(func(w bridgeWorld) { static(w.web); static(w.db); w.db.MemberID = "id-2" }), "different addresses",
		},
		"one name twice": {routed(func(w bridgeWorld) { w.moveToClosedProject(w.db, "red"); w.db.Name = "web" }), "different names"},
	} {
		w := newBridgeWorld()
		test.change(w)
		view := w.View(t)
		web, _ := view.Instance("web")
		if tie := view.OwnBridges().Tie(web, "id-2"); tie.Exists() != (test.want != "") || !strings.Contains(tie.String(), test.want) {
			t.Errorf("%s: got %q, want %q", name, tie, test.want)
		}
		const forTenant = `the configuration of bridge "br0" ties it to m1; ` +
			"ask an administrator to convert the bridge: incus network set br0 bridge.mode=overlay"
		if tie := view.OwnBridgesFor(&state.Tenant{}).Tie(web, "id-2"); test.want != "" && tie.String() != forTenant {
			t.Errorf("%s: a tenant reads %q", name, tie)
		}
	}
}
