package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"

	"incusd/api"
)

func withMAC(address string) guest { return guest{nic: NIC{HWAddr: address}} }

// reaches reports whether a datagram from one socket arrives at another.
func reaches(t *testing.T, from, to *net.UDPConn, should bool) bool {
	t.Helper()
	return arrives(t, to, should, func() { _, _ = from.WriteTo([]byte("x"), to.LocalAddr()) })
}

func listenOnHost(t *testing.T, address string, port int) *net.UDPConn {
	t.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(address), Port: port})
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestRefusedBroadcastFrameOpensNoFlow(t *testing.T) {
	l := newACLLab(t)
	closed := Policy{ACLs: []string{"db"}, Ingress: Default{Action: "drop"}, Egress: Default{Action: "drop"}}
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": closed}))
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	refused := frame(db, withMAC("ff:ff:ff:ff:ff:ff"), nil, db.address, web.address, 80, []byte("x"))
	refused[14+20+1] = 81 // the source port; no NIC may send to that of DHCP
	db.inject(refused)
	if reaches(t, web.listen(web.address, 80), db.listen(db.address, 81), false) {
		t.Error("the reply to a refused frame passes")
	}
}

func TestFramesForReservedMACsDoNotReachTheHost(t *testing.T) {
	l := newACLLab(t)
	web := l.plug("web", 2, Settings{})
	for _, link := range []string{"all", web.host} {
		must(t, sysctl("net/ipv4/conf/"+link+"/rp_filter", "0"))
	}
	send := func() {
		web.inject(frame(web, withMAC("01:80:c2:00:00:0e"), nil, web.address, "10.77.0.1", 80, []byte("x")))
	}
	service := listenOnHost(t, "10.77.0.1", 80)
	if !arrives(t, service, true, send) {
		t.Fatal("the frame does not arrive even without rules")
	}
	service.Close()

	service = listenOnHost(t, "10.77.0.1", 80)
	must(t, l.setBridgeRules(t.Context(), bridge("br0", map[string]string{isolatedKey: "true"})))
	if arrives(t, service, false, send) {
		t.Error("the frame leaves an isolated network")
	}
	must(t, l.setBridgeRules(t.Context(), l.bridge))
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	if arrives(t, service, false, send) {
		t.Error("the frame leaves a filtered network")
	}
}

func TestPolicyOfAForeignAddressStaysOnItsBridge(t *testing.T) {
	l := newACLLab(t)
	must(t, l.set(map[string]ACL{"db": ingress("protocol=udp dport=81")}, map[string]Policy{"db": policyWith("db")}))
	shell(t, "ip address add 192.0.2.9/32 dev lo")
	t.Cleanup(func() { shell(t, "ip address delete 192.0.2.9/32 dev lo") })
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	db.nic.Settings.Host.IPv4 = "192.0.2.9"
	_, err := l.Adjust(t.Context(), db.nic)
	must(t, err)
	if !reaches(t, listenOnHost(t, "127.0.0.1", 0), listenOnHost(t, "192.0.2.9", 80), true) {
		t.Error("the policy of a NIC applies to the host's own traffic")
	}
	db.shell("ip address add 192.0.2.9/32 dev eth0")
	web.shell("ip route add 192.0.2.9/32 dev eth0; ip neighbor add 192.0.2.9 lladdr " + db.nic.HWAddr + " dev eth0")
	web.requireUDP(true, web.address, db, "192.0.2.9", 81)
	web.requireUDP(false, web.address, db, "192.0.2.9", 80)
}

func TestNextOwnerOfAnAddressInheritsNoAccess(t *testing.T) {
	const address = "10.77.0.9"
	static, acls := Settings{Host: Host{IPv4: address}}, map[string]ACL{"db": ingress("source=web"), "web": {}}
	readdress := func(g guest) guest {
		g.shell("ip address add " + address + "/24 dev eth0")
		return g
	}
	for name, takeOver := range map[string]func(l *aclLab) guest{
		"start": func(l *aclLab) guest { return l.plug("next", 3, static) },
		"new static address": func(l *aclLab) guest {
			next := l.plug("next", 3, Settings{Host: Host{IPv4: "10.77.0.10"}})
			next.nic.Settings.Host.IPv4 = address
			_, err := l.Adjust(l.t.Context(), next.nic)
			must(l.t, err)
			return readdress(next)
		},
		"allocation by the cluster": func(l *aclLab) guest {
			next := l.plug("next", 3, Settings{Host: Host{IPv4: "10.77.0.10"}})
			n := ACLNetwork{ID: l.bridge.ID, Config: l.bridge.Config, Filtered: true, NICs: map[NICKey]ACLNIC{
				{"db", "eth0"}:   {Policy: policyWith("db")},
				{"next", "eth0"}: {HWAddr: next.nic.HWAddr, Addresses: []netip.Addr{netip.MustParseAddr(address)}},
			}}
			must(l.t, l.SetACLs(l.t.Context(), ACLs{Rules: acls, Networks: map[string]ACLNetwork{"br0": n}}))
			return readdress(next)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newACLLab(t)
			must(t, l.set(acls, map[string]Policy{"db": policyWith("db"), "web": policyWith("web")}))
			db, web := l.plug("db", 1, Settings{Host: Host{IPv4: "10.77.0.8"}}), l.plug("web", 2, static)
			server, client := db.listen(db.address, 80), web.listen(address, 5000)
			if !reaches(t, client, server, true) || !reaches(t, server, client, true) {
				t.Fatal("there is no flow")
			}
			server.Close()
			must(t, l.Unplug(t.Context(), "web", ""))
			if reaches(t, takeOver(l).listen(address, 5000), db.listen(db.address, 80), false) {
				t.Error("a NIC without an ACL continues the flow of the former owner of its address")
			}
		})
	}
}

func TestHostNameThatNFTCannotQuoteAffectsOnlyItsNIC(t *testing.T) {
	l := newACLLab(t)
	odd := NIC{Container: "odd", Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: "02:00:00:00:00:03", HostName: `a";b`}
	_, err := l.Plug(t.Context(), odd)
	must(t, err)
	t.Cleanup(func() { must(t, l.Unplug(context.Background(), "odd", "")) })
	isUp := func() bool {
		link, err := linkByName(odd.HostName)
		must(t, err)
		return link.Attrs().Flags&net.FlagUp != 0
	}
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	if unresolved, _ := l.ACLProblems(); isUp() || len(unresolved) != 1 || !strings.Contains(unresolved[0], "host_name") {
		t.Errorf("the NIC is up: %t; the problems are %q", isUp(), unresolved)
	}
	must(t, l.set(nil, nil))
	if !isUp() {
		t.Error("the NIC stays down without ACLs")
	}
	for _, settings := range []Settings{{Policy: policyWith()}, {Filter: Filter{MAC: true}}} {
		for _, name := range []string{`a";b`, "veth*", "a\x01"} {
			odd.HostName, odd.Settings = name, settings
			if _, err := l.Plug(t.Context(), odd); !errors.Is(err, api.BadRequest) {
				t.Errorf("%q with %+v: %v", name, settings, err)
			}
		}
	}
}

func TestLongestRouteDecidesWhoseAnAddressIs(t *testing.T) {
	l := newACLLab(t)
	closed := Policy{ACLs: []string{"none"}, Ingress: Default{Action: "drop"}, Egress: Default{Action: "drop"}}
	must(t, l.set(map[string]ACL{"none": {}}, map[string]Policy{"wide": closed}))
	wide := l.plug("wide", 1, Settings{Routes: []string{"10.78.0.0/16", "10.78.1.16/28", "fd78::/48"}})
	narrow := l.plug("narrow", 2, Settings{Routes: []string{"10.78.1.0/24", "fd78:0:0:1::/64"}})
	web := l.plug("web", 3, Settings{})
	for _, c := range []struct {
		from    guest
		source  string
		arrives bool
	}{{narrow, "10.78.1.5", true}, {wide, "10.78.1.5", false}, {wide, "10.78.2.5", false}, {narrow, "10.78.1.17", false}} {
		conn := web.listen("", 80)
		if arrives(t, conn, c.arrives, func() { c.from.inject(frame(c.from, web, nil, c.source, web.address, 80, []byte("x"))) }) != c.arrives {
			t.Errorf("%s sends from %s: arrival should be %t", c.from.nic.Container, c.source, c.arrives)
		}
		conn.Close()
	}
	for to, should := range map[*guest]bool{&narrow: true, &wide: false} {
		to.shell("ip address add 10.78.1.6/32 dev eth0")
		send := func() { web.inject(frame(web, *to, nil, web.address, "10.78.1.6", 80, []byte("x"))) }
		if arrives(t, to.listen("", 80), should, send) != should {
			t.Errorf("%s receives for the longer route: arrival should be %t", to.nic.Container, should)
		}
	}
}
