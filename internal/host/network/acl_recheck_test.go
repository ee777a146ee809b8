package network

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"
)

// A stream is both ends of a TCP connection.
type stream struct{ client, server net.Conn }

func (g guest) listenTCP(address string, port int) (listener net.Listener) {
	g.do(func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(address, fmt.Sprint(port)))
		return err
	})
	return listener
}

// connect opens a connection to a listener, and closes the listener.
func (g guest) connect(listener net.Listener) (s stream) {
	g.t.Helper()
	defer listener.Close()
	g.do(func() (err error) {
		if s.client, err = net.DialTimeout("tcp", listener.Addr().String(), 20*time.Second); err == nil {
			s.server, err = listener.Accept()
		}
		return err
	})
	g.t.Cleanup(func() { s.client.Close() })
	g.t.Cleanup(func() { s.server.Close() })
	return s
}

// require requires that data do or do not pass in each direction. The server sends first, which its own rules allow.
func (s stream) require(t *testing.T, should bool) {
	t.Helper()
	timeout := 100 * time.Millisecond
	if should {
		timeout = 20 * time.Second
	}
	for _, ends := range [][2]net.Conn{{s.server, s.client}, {s.client, s.server}} {
		_, _ = ends[0].Write([]byte("x")) // fails after a reset
		must(t, ends[1].SetReadDeadline(time.Now().Add(timeout)))
		if _, err := ends[1].Read(make([]byte, 1)); (err == nil) != should {
			t.Errorf("TCP from %s to %s: arrival should be %t: %v", ends[0].LocalAddr(), ends[1].LocalAddr(), should, err)
		}
	}
}

// reloadFirewall flushes the ruleset. The kernel continues to track connections only if the new rules are stateful.
func reloadFirewall(t *testing.T, stateful bool) {
	rule := "counter"
	if stateful {
		rule = "ct state established accept"
	}
	shell(t, "nft 'flush ruleset; table inet host { chain input { type filter hook input priority 0; "+rule+"; }; }'")
	t.Cleanup(func() { shell(t, "nft 'add table inet host; delete table inet host'") })
}

func TestForbiddenConnectionsEndWhenTheRulesAreRestored(t *testing.T) {
	l := newACLLab(t)
	acls := map[string]ACL{
		"db": ingress("protocol=tcp dport=80-82 source=web", "action=drop protocol=tcp dport=81", "protocol=tcp dport=83 source=$office",
			"protocol=tcp dport=84 state=disabled", "protocol=udp dport=85"),
		"web": {Ingress: ingress("").Ingress, Egress: ingress("action=reject protocol=tcp dport=82 destination=@internal").Ingress},
	}
	policies := map[string]Policy{"db": policyWith("db"), "web": policyWith("web")}
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	for n, g := range []guest{db, web} {
		g.shell(fmt.Sprintf("ip -6 address flush dev eth0 scope global; ip address replace fd77::ff:fe00:%d/64 dev eth0 nodad", n+1))
	}
	allowed := []stream{web.connect(db.listenTCP(db.address, 80))}
	must(t, l.set(acls, policies))
	allowed[0].require(t, true) // the first ACL adopts open connections

	for _, c := range []struct{ stateful, restart bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Logf("%+v", c)
		addresses := []string{db.address, "fd77::ff:fe00:1"}
		for _, address := range addresses {
			allowed = append(allowed, web.connect(db.listenTCP(address, 80)))
		}
		reloadFirewall(t, c.stateful)
		var forbidden []stream
		for _, address := range addresses {
			for port := 81; port <= 85; port++ {
				forbidden = append(forbidden, web.connect(db.listenTCP(address, port)))
			}
			if c.stateful {
				allowed = append(allowed, web.connect(db.listenTCP(address, 80)))
			}
		}
		client, server := web.listen(web.address, 0), db.listen(db.address, 0)
		request := func() { _, _ = client.WriteTo([]byte("x"), server.LocalAddr()) }
		request()
		if !arrives(t, server, true, func() {}) ||
			!arrives(t, client, true, func() { _, _ = server.WriteTo([]byte("x"), client.LocalAddr()) }) {
			t.Fatal("there is no UDP flow")
		}
		if c.restart {
			must(t, l.Detach())
			l.Manager = newTestManager(t, l.cfg.Dir, "c1")
			must(t, l.Start(t.Context(), l.bridge))
			must(t, l.set(acls, policies))
		} else {
			must(t, l.restoreACLs(t.Context()))
		}
		for _, s := range allowed {
			s.require(t, true)
		}
		for _, s := range forbidden {
			s.require(t, false)
		}
		if arrives(t, server, false, request) {
			t.Error("the forbidden UDP flow continues")
		}
	}
}

func TestConnectionToTheHostEndsWhenIsolationIsRestored(t *testing.T) {
	l := newACLLab(t)
	web := l.plug("web", 2, Settings{})
	l.bridge.Config[isolatedKey] = "true"
	must(t, l.setBridgeRules(t.Context(), l.bridge))
	reloadFirewall(t, false)
	listener, err := net.Listen("tcp", "10.77.0.1:0")
	must(t, err)
	s := web.connect(listener)
	must(t, l.restoreRules(t.Context()))
	s.require(t, false)
}

func TestRouteOfANICDoesNotJudgeTheConnectionsOfAMoreSpecificLAN(t *testing.T) {
	l := newACLLab(t)
	l.plug("vpn", 1, Settings{})
	shell(t, "ip route add 10.99.0.0/16 dev "+l.bridge.Name+"; ip route add 10.99.1.0/24 dev lo")
	t.Cleanup(func() { shell(t, "ip route delete 10.99.1.0/24 dev lo") })
	flows := &forbiddenFlows{
		ruleset: &aclRuleset{desired: &ACLs{}},
		owners:  map[netip.Prefix][]aclPort{netip.MustParsePrefix("10.99.0.0/16"): {{bridge: l.bridge.Name}}},
		lengths: []int{16},
	}
	for address, want := range map[string]int{"10.99.1.5": 0, "10.99.2.5": 1} {
		if got := len(flows.portsAt(netip.MustParseAddr(address))); got != want {
			t.Errorf("%d NICs judge %s, want %d", got, address, want)
		}
	}
}

func TestForgedRequestOfTheHostDoesNotOpenItToAnIsolatedNetwork(t *testing.T) {
	l := newACLLab(t)
	must(t, sysctl("net/bridge/bridge-nf-call-iptables", "1")) // as Docker sets it
	forger, web := l.plug("forger", 1, Settings{}), l.plug("web", 2, Settings{})
	l.bridge.Config[isolatedKey] = "true"
	must(t, l.setBridgeRules(t.Context(), l.bridge))
	service, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP("10.77.0.1"), Port: 161})
	must(t, err)
	defer service.Close()
	forger.shell("ip link set eth0 arp off; ip address add 10.77.0.1/32 dev lo")
	forger.shell("ip neighbor replace " + web.address + " dev eth0 lladdr " + web.nic.HWAddr)
	client := web.listen(web.address, 0)
	passes := func(from, to *net.UDPConn, should bool) bool {
		return arrives(t, to, should, func() { _, _ = from.WriteTo([]byte("x"), to.LocalAddr()) })
	}
	if !passes(forger.listen("10.77.0.1", 161), client, true) || passes(client, service, false) {
		t.Error("the reply to a forged request reaches the host, or that request was lost")
	}
	if !passes(service, client, true) || !passes(client, service, true) {
		t.Error("the host's own request gets no reply")
	}
}
