package state

import (
	"strings"
	"testing"

	"incusd/api"
)

const bypassText = `Proxy device "http" of instance "c1" in project "default" has no NAT`

func relayOf(settings ...string) map[string]string {
	return withSettings(map[string]string{"type": "proxy", "listen": "tcp:0.0.0.0:8080", "connect": "tcp:127.0.0.1:80"}, settings)
}

// ingressOf returns the ACL web. Each rule is a list of settings.
func ingressOf(rules ...string) ACL {
	a := aclOf("web")
	for _, rule := range rules {
		s := withSettings(map[string]string{"action": "allow", "state": "enabled"}, strings.Fields(rule))
		a.Ingress = append(a.Ingress, api.NetworkACLRule{
			Action: s["action"], State: s["state"], Source: s["source"], Protocol: s["protocol"], DestinationPort: s["port"],
		})
	}
	return a
}

func (w *world) ingressUpdate(rules ...string) ObjectUpdate[ACL] {
	old, _ := w.s.View().ACL("default", "web")
	return ObjectUpdate[ACL]{Row: ingressOf(rules...), Expect: ACLs.Hash(old)}
}

func TestRelayIsRefusedOnlyIfItsPortDependsOnTheClient(t *testing.T) {
	const reject, office = "action=reject source=192.0.2.1", "source=192.0.2.0/24"
	for _, c := range []struct {
		rules, device string
		refused       bool
	}{
		{reject, "", true},
		{"action=drop source=$empty;", "", true},
		{office, "", true},
		{"source=@internal protocol=tcp port=80", "", true},
		{office + ";protocol=tcp port=80", "listen=tcp:0.0.0.0:80-81 connect=tcp:127.0.0.1:80-81", true},
		{reject + " protocol=tcp port=8080", "connect=unix:/run/web", true},
		{reject, "nat=false bind=host listen=udp:[::]:53 connect=udp:127.0.0.1:53", true},
		{"", "", false},
		{office + ";protocol=tcp port=80", "", false},
		{office + " protocol=tcp port=22", "", false},
		{reject + " protocol=udp", "", false},
		{reject + " state=disabled", "", false},
		{reject, "nat=true", false},
		{reject, "bind=instance", false},
		{reject, "listen=tcp:127.0.0.1:80", false},
		{reject, "listen=unix:/run/web", false},
	} {
		t.Run(c.rules+" "+c.device, func(t *testing.T) {
			w := withBridge(t, "ipv4.address=10.0.0.1/24")
			w.must(AddressSets.Command("create"), ObjectCreate[AddressSet]{addressSetOf("empty", 0)})
			w.must(ACLs.Command("create"), ObjectCreate[ACL]{ingressOf(strings.Split(c.rules, ";")...)})
			create := onBridge(1, "id1", ACLsKey+"=web")
			create.Instance.Devices["http"] = relayOf(strings.Fields(c.device)...)
			if c.refused {
				w.rejectedWith(bypassText, KindInstanceCreate, create)
			} else {
				w.must(KindInstanceCreate, create)
			}
		})
	}
}

func TestRelayBypassIsRefusedInEveryOrder(t *testing.T) {
	w := withBridge(t, "ipv4.address=10.0.0.1/24")
	w.createACL("web", "192.0.2.1")
	w.launchOnBridge(1, "id1")
	set := func(name string, device map[string]string) InstanceUpdate {
		return w.editDevices("i1", func(devices map[string]map[string]string) { devices[name] = device })
	}
	inProfile := func(device map[string]string) ProfileUpdate {
		p, _ := w.s.View().Profile("default", "default")
		next := Profile{Project: "default", Name: "default", Devices: map[string]map[string]string{"http": device}}
		return ProfileUpdate{Profile: next, Expect: p.Hash()}
	}
	w.must(KindProfileUpdate, inProfile(relayOf()))
	w.rejectedWith(bypassText, KindInstanceUpdate, set("eth0", nicOf(ACLsKey+"=web")))
	w.rejectedWith(bypassText, KindEntityUpdate, w.bridgeUpdate(ACLsKey+"=web"))

	w.must(ACLs.Command("update"), w.ingressUpdate("source=192.0.2.1", ""))
	w.must(KindInstanceUpdate, set("eth0", nicOf(ACLsKey+"=web")))
	w.rejectedWith(bypassText, ACLs.Command("update"), w.ingressUpdate("source=192.0.2.1"))
	w.rejectedWith(bypassText, ACLs.Command("update"), w.ingressUpdate("", "action=drop source=192.0.2.1"))

	w.must(KindProfileUpdate, inProfile(relayOf("nat=true")))
	w.must(ACLs.Command("update"), w.ingressUpdate("source=192.0.2.1"))
	w.rejectedWith(bypassText, KindProfileUpdate, inProfile(relayOf()))
	w.rejectedWith(bypassText, KindInstanceUpdate, set("http", relayOf()))
}

func TestExistingRelayBypassStaysButCannotGrow(t *testing.T) {
	w := clusterAtVersion(t, 5)
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.must(KindEntityCreate, EntityCreate{ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge", MemberID: "id1"})
	w.createACL("web", "192.0.2.1")
	create := onBridge(1, "id1", ACLsKey+"=web")
	create.Instance.Devices["http"] = relayOf()
	w.must(KindInstanceCreate, create)
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})

	w.must(KindInstanceSettle, InstanceSettle{ID: "i1", Start: true})
	w.must(ACLs.Command("update"), w.ingressUpdate("source=192.0.2.1 state=logged", "protocol=tcp port=22"))
	if got := w.s.View().RelayBypasses(w.instance("i1")); len(got) != 1 {
		t.Errorf("the bypasses are %+v", got)
	}
	w.rejectedWith(bypassText, ACLs.Command("update"), w.ingressUpdate("source=192.0.2.1", "action=drop source=192.0.2.9"))
}

func TestExistingRelayBypassMovesAndIsRestored(t *testing.T) {
	w := movable(t, true)
	for _, m := range w.s.View().Members() {
		w.must(KindEntityDefine, EntityDefine{ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge", MemberID: m.ID})
	}
	w.must(KindEntityCreate, EntityCreate{ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge"})
	w.createACL("web", "192.0.2.1")
	create := onBridge(2, "id1", ACLsKey+"=web")
	create.Instance.Devices["http"], create.Relays = relayOf(), []string{"other"}
	w.rejectedWith("has no NAT", KindInstanceCreate, create)
	create.Relays = []string{"http"}
	w.must(KindInstanceCreate, create)
	w.must(KindInstanceSettle, InstanceSettle{ID: "i2"})

	i := w.instance("i2")
	w.must(KindMoveBegin, MoveBegin{ID: "m", Subject: i.ID, Generation: i.Generation, Target: "id2", Instance: &InstanceChange{
		Project: i.Project, Name: "renamed", Root: "r2", Profiles: i.Profiles, Devices: i.Clone().Devices,
	}})
	w.must(KindMoveSwitch, MoveSwitch{ID: "m"})

	i = w.instance("i2")
	restore := InstanceRestore{ID: "i2", Generation: i.Generation, Spare: "r3"}
	restore.Update = InstanceUpdate{Expect: i.Hash(), Profiles: i.Profiles, Devices: i.Clone().Devices}
	restore.Update.Devices["more"] = relayOf("listen=tcp:0.0.0.0:8081")
	w.rejectedWith("has no NAT", KindInstanceRestore, restore)
	delete(restore.Update.Devices, "more")
	w.must(KindInstanceRestore, restore)
}
