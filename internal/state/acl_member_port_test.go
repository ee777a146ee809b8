package state

import (
	"strings"
	"testing"
)

const memberPortText = "one member's own address"

func natProxyOf(settings ...string) map[string]string {
	return relayOf(append([]string{"nat=true", "connect=tcp:0.0.0.0:80"}, settings...)...)
}

func TestMemberPortIsRefusedOnlyBesideARuleOnContainersBehindNAT(t *testing.T) {
	const reject = "action=reject source=10.0.0.0/24"
	for _, c := range []struct {
		rules, network, device string
		refused                bool
	}{
		{reject + ";", "", "", true},
		{reject, "bridge.mode=", "", true},
		{"action=drop source=10.0.0.7", "", "connect=tcp:10.0.0.9:80", true},
		{"source=@internal", "", "", true},
		{"source=web", "", "", true},
		{"source=@internal", "bridge.mode=", "", false},
		{"source=@internal;protocol=tcp port=80", "", "", false},
		{"source=@internal;source=@external", "", "", false},
		{"source=0.0.0.0/0", "", "", false},
		{"action=reject source=198.51.100.0/24", "", "", false},
		{reject + " protocol=tcp port=22", "", "", false},
		{reject, "ipv4.nat=false", "", false},
		{reject, "", "listen=tcp:127.0.0.1:80", false},
		{reject, "", "connect=tcp:10.1.0.9:80", false},
		{reject, "", "listen=tcp:[::]:80 connect=tcp:[::]:80", false},
	} {
		t.Run(c.rules+" "+c.network+" "+c.device, func(t *testing.T) {
			w := withOverlay(t, strings.Fields("ipv4.nat=true "+c.network)...)
			w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf()})
			w.must(ACLs.Command("update"), w.ingressUpdate(strings.Split(c.rules, ";")...))
			create := onBridge(1, "id1", ACLsKey+"=web", "ipv4.address=10.0.0.9")
			create.Instance.Devices["http"] = natProxyOf(strings.Fields(c.device)...)
			if c.refused {
				w.rejectedWith(memberPortText, KindInstanceCreate, create)
			} else {
				w.must(KindInstanceCreate, create)
			}
		})
	}
}

func TestMemberPortIsRefusedInEveryOrder(t *testing.T) {
	const rule = "action=reject source=@internal protocol=tcp port=80"
	w := withOverlay(t, "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf(rule)})
	w.launchOnBridge(1, "id1", "ipv4.address=10.0.0.9")
	w.launchOnBridge(2, "id1", ACLsKey+"=web", "ipv4.address=10.0.0.8")
	attach := func() InstanceUpdate {
		return w.editDevices("i1", func(devices map[string]map[string]string) {
			devices["eth0"] = nicOf(ACLsKey+"=web", "ipv4.address=10.0.0.9")
		})
	}
	w.forward("", "192.0.2.50", "target_address=10.0.0.8")
	w.forward("id2", "192.0.2.51", "tcp 80 10.0.0.8 81", "tcp 8080 10.0.0.9 80")
	w.rejectedWith(memberPortText, KindForwardCreate, ForwardCreate{forwardOf("id2", "192.0.2.52", "target_address=10.0.0.8")})
	w.rejectedWith(memberPortText, KindInstanceUpdate, attach())
	w.rejectedWith(memberPortText, KindEntityUpdate, w.bridgeUpdate(ACLsKey+"=web"))

	w.must(AddressSets.Command("create"), ObjectCreate[AddressSet]{addressSetOf("clients", 0)})
	w.must(ACLs.Command("update"), w.ingressUpdate("source=$clients"))
	w.must(KindInstanceUpdate, attach())
	w.rejectedWith(memberPortText, ACLs.Command("update"), w.ingressUpdate(rule))
	old, _ := w.s.View().AddressSet("default", "clients")
	next := addressSetOf("clients", 0)
	next.Addresses = []string{"10.0.0.7"}
	w.rejectedWith(memberPortText, AddressSets.Command("update"), ObjectUpdate[AddressSet]{Row: next, Expect: AddressSets.Hash(old)})

	w.must(KindEntityUpdate, w.bridgeUpdate("ipv4.nat=false"))
	w.reportBridge(EntityCreated)
	w.must(ACLs.Command("update"), w.ingressUpdate(rule))
	w.rejectedWith(memberPortText, KindEntityUpdate, w.bridgeUpdate("ipv4.nat=true"))
}

// withLeasingContainers returns a cluster with an ordinary bridge. On one member, c1 and c2 have no configured address, and c3 has one.
func withLeasingContainers(t *testing.T) *world {
	w := withOverlay(t, "bridge.mode=", "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf()})
	w.launchOnBridge(1, "id1", ACLsKey+"=web")
	w.launchOnBridge(2, "id1")
	w.launchOnBridge(3, "id1", "ipv4.address=10.0.0.3")
	return w
}

func TestForwardToALeaseIsRefusedBesideARuleOfItsLessee(t *testing.T) {
	const rule = "action=reject source=10.0.0.0/24"
	for name, c := range map[string]struct{ member, target, lessee, refusal string }{
		"the lease of the container":    {"id1", "10.0.0.51", macOf(1), `forward 192.0.2.50 to instance "c1"`},
		"the lease of its neighbor":     {"id1", "10.0.0.52", macOf(2), ""},
		"a neighbor's static address":   {"id1", "10.0.0.3", "", ""},
		"an address of no known NIC":    {"id1", "10.0.0.99", "", `unknown NIC that may belong to instance "c1"`},
		"its lease on the other member": {"id2", "10.0.0.51", macOf(1), `forward 192.0.2.50 to instance "c1"`},
		"no known NIC of the other one": {"id2", "10.0.0.99", "", `unknown NIC that may belong to instance "c1"`},
	} {
		t.Run(name, func(t *testing.T) {
			create := ForwardCreate{forwardOf(c.member, "192.0.2.50", "tcp 80 "+c.target)}
			if c.lessee != "" {
				create.Forward.Lessees = map[string]string{c.target: c.lessee}
			}
			ruleFirst, forwardFirst := withLeasingContainers(t), withLeasingContainers(t)
			ruleFirst.must(ACLs.Command("update"), ruleFirst.ingressUpdate(rule))
			forwardFirst.must(KindForwardCreate, create)
			if c.refusal == "" {
				ruleFirst.must(KindForwardCreate, create)
				forwardFirst.must(ACLs.Command("update"), forwardFirst.ingressUpdate(rule))
				return
			}
			ruleFirst.rejectedWith(c.refusal, KindForwardCreate, create)
			forwardFirst.rejectedWith(c.refusal, ACLs.Command("update"), forwardFirst.ingressUpdate(rule))
		})
	}
}

func TestForwardCountsWhileItsContainerIsOnAnotherMember(t *testing.T) {
	for name, hasTwin := range map[string]bool{"nobody has the address there": false, "another NIC has it there": true} {
		t.Run(name, func(t *testing.T) {
			w := withOverlay(t, "bridge.mode=", "ipv4.nat=true")
			w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf("action=reject source=10.0.0.0/24")})
			w.launchOnBridge(1, "id2", "ipv4.address=10.0.0.9")
			if hasTwin {
				w.launchOnBridge(2, "id1", "ipv4.address=10.0.0.9")
			}
			w.forward("id1", "192.0.2.50", "tcp 80 10.0.0.9")
			attach := w.editDevices("i1", func(devices map[string]map[string]string) {
				devices["eth0"] = nicOf(ACLsKey+"=web", "ipv4.address=10.0.0.9")
			})
			w.rejectedWith("once the instance moves to the member of that forward", KindInstanceUpdate, attach)
		})
	}
}

func TestConversionOfAnOverlayKnowsTheTargetsOfItsForwards(t *testing.T) {
	w := withOverlay(t, "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf("action=reject source=10.0.0.0/24")})
	w.launchOnBridge(1, "id2", ACLsKey+"=web")
	w.launchOnBridge(2, "id1", "ipv4.address=10.0.0.9")
	w.forward("id1", "192.0.2.50", "tcp 80 10.0.0.9")
	w.must(KindEntityUpdate, w.bridgeUpdate("bridge.mode=standard"))
}

func TestUnknownTargetBlocksNoNewContainer(t *testing.T) {
	w := withLeasingContainers(t)
	w.must(KindInstanceUpdate, w.editDevices("i1", func(devices map[string]map[string]string) { devices["eth0"] = nicOf() }))
	w.must(ACLs.Command("update"), w.ingressUpdate("action=reject source=10.0.0.0/24"))
	w.forward("id1", "192.0.2.50", "tcp 80 10.0.0.99")
	w.launchOnBridge(4, "id1", ACLsKey+"=web")
}

func TestFormerStaticTargetStaysWithItsNIC(t *testing.T) {
	w := withLeasingContainers(t)
	w.forward("id1", "192.0.2.50", "tcp 80 10.0.0.3")
	w.must(ACLs.Command("update"), w.ingressUpdate("action=reject source=10.0.0.0/24"))
	change := func(settings ...string) InstanceUpdate {
		return w.editDevices("i3", func(devices map[string]map[string]string) { devices["eth0"] = nicOf(settings...) })
	}
	w.must(KindInstanceUpdate, change())
	w.rejectedWith(`forward 192.0.2.50 to instance "c3"`, KindInstanceUpdate, change(ACLsKey+"=web"))
}

func TestUnknownIPv6TargetCountsBesideAnAutoconfiguredAddress(t *testing.T) {
	w := withOverlay(t, "bridge.mode=", "ipv6.address=fd42::1/64", "ipv6.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf("action=reject source=fd42::/64")})
	w.launchOnBridge(1, "id1", ACLsKey+"=web")
	w.rejectedWith("unknown NIC", KindForwardCreate, ForwardCreate{forwardOf("id1", "2001:db8::50", "tcp 80 fd42::abcd")})
}

func TestReportedLesseeRevealsABypassAndSurvivesAnUpdate(t *testing.T) {
	w := withLeasingContainers(t)
	report := ForwardReserve{NetworkID: "br0", MemberID: "id1", Address: "10.0.0.52", Project: "default", HWAddr: macOf(2)}
	w.forward("id1", "192.0.2.50", "tcp 80 10.0.0.52")
	w.must(KindForwardReserve, report)
	w.must(ACLs.Command("update"), w.ingressUpdate("action=reject source=10.0.0.0/24"))

	report.HWAddr = macOf(1)
	w.must(KindForwardReserve, report)
	stored := w.s.View().Forwards("br0")[0]
	w.must(KindForwardUpdate, ForwardUpdate{forwardOf("id1", "192.0.2.50", "tcp 80 10.0.0.52", "tcp 81 10.0.0.3"), stored.Hash()})
	if got := w.s.View().RelayBypasses(w.instance("i1")); len(got) != 1 || got[0].kind != byForward {
		t.Errorf("the bypasses are %+v", got)
	}
}

func TestMemberPortOfASingleServerStaysAfterAJoin(t *testing.T) {
	w := newCluster(t)
	w.createBridge("ipv4.address=10.0.0.1/24", "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf("source=10.0.0.7")})
	create := onBridge(1, "id1", ACLsKey+"=web")
	create.Instance.Devices["http"] = natProxyOf()
	w.must(KindInstanceCreate, create)
	w.joinOverlay("2")
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Start: true})
	w.must(ACLs.Command("update"), w.ingressUpdate("source=10.0.0.7 state=logged", "protocol=tcp port=22"))
	if got := w.s.View().RelayBypasses(w.instance("i1")); len(got) != 1 {
		t.Errorf("the bypasses are %+v", got)
	}
}

func TestMemberReturnsAfterARestoreBesideAMemberPort(t *testing.T) {
	w := withOverlay(t, "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf()})
	create := onBridge(1, "id2", ACLsKey+"=web")
	create.Instance.Devices["http"] = natProxyOf()
	w.must(KindInstanceCreate, create)
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Start: true})
	w.must(KindClusterRestore, restoreBody("node1"))
	w.must(ACLs.Command("update"), w.ingressUpdate("source=@internal"))

	token := w.tokenBody("again", "node2")
	token.Token.Returns = true
	w.must(KindTokenIssue, token)
	w.claim("again", "node2", "fpN")
	w.admit("idN", "node2", "fpN")
	pools := map[string]EntityMember{"p1": {Status: EntityCreated, Revision: 1, Mark: "id2"}}
	w.must(KindMemberActivate, MemberActivate{ID: "idN", FormerID: "id2", Entities: pools})
	if i := w.instance("i1"); i.MemberID != "idN" || len(w.s.View().RelayBypasses(i)) != 1 {
		t.Errorf("the instance is on %s, with the bypasses %+v", i.MemberID, w.s.View().RelayBypasses(i))
	}
}

func TestMemberPortDoesNotBlockANewNetwork(t *testing.T) {
	w := withBridge(t, "ipv4.address=10.0.0.1/24", "ipv4.nat=true")
	w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf("source=web")})
	create := onBridge(1, "id1", ACLsKey+"=web")
	create.Instance.Devices["http"] = natProxyOf()
	w.must(KindInstanceCreate, create)

	for _, m := range w.s.View().Members() {
		w.must(KindEntityDefine, EntityDefine{ID: "br1", Kind: EntityNetwork, Project: "default", Name: "br1", Type: "bridge", MemberID: m.ID})
	}
	config := withSettings(nil, []string{"bridge.mode=overlay", "ipv4.address=10.1.0.1/24", "ipv4.nat=true", ACLsKey + "=web"})
	w.must(KindEntityCreate, EntityCreate{ID: "br1", Kind: EntityNetwork, Project: "default", Name: "br1", Type: "bridge", Config: config})
	if got := w.s.View().RelayBypasses(w.instance("i1")); len(got) != 1 {
		t.Errorf("the bypasses are %+v", got)
	}
}
