package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/config/aclrule"
	"incusd/internal/testenv/poll"
)

// rule returns a rule from words such as "action=drop source=web". It allows by default.
func rule(words string) api.NetworkACLRule {
	r := api.NetworkACLRule{Action: "allow", State: "enabled"}
	fields := map[string]*string{
		"action": &r.Action, "state": &r.State, "source": &r.Source, "destination": &r.Destination, "protocol": &r.Protocol,
		"sport": &r.SourcePort, "dport": &r.DestinationPort, "type": &r.ICMPType, "code": &r.ICMPCode,
	}
	for word := range strings.FieldsSeq(words) {
		key, value, _ := strings.Cut(word, "=")
		*fields[key] = value
	}
	return r
}

func ingress(rules ...string) (acl ACL) {
	for _, words := range rules {
		acl.Ingress = append(acl.Ingress, rule(words))
	}
	return acl
}

func policyWith(acls ...string) Policy {
	return Policy{ACLs: acls, Ingress: Default{Action: "drop"}, Egress: Default{Action: "allow"}}
}

// An aclLab is the bridge br0, with namespaces in place of containers.
type aclLab struct {
	*Manager
	t      *testing.T
	bridge Network
}

func newACLLab(t *testing.T) *aclLab {
	l := &aclLab{t: t, Manager: newTestManager(t, readable(t), "c1"), bridge: bridge("br0", map[string]string{"ipv6.address": "fd77::1/64"})}
	must(t, os.Chmod(filepath.Dir(l.cfg.Dir), 0o711)) // dnsmasq reads the reservations after it has dropped its privileges
	for _, tool := range []string{"nft", "ip", "dnsmasq", "busybox"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	if err := l.CheckACLs(t.Context()); errors.Is(err, ErrNoBridgeNetfilter) {
		t.Skip(err)
	} else {
		must(t, err)
	}
	for _, key := range []string{"net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"} {
		former, _ := os.ReadFile("/proc/sys/" + key)
		must(t, sysctl(key, "0")) // as after the daemon has loaded the module
		t.Cleanup(func() { must(t, sysctl(key, strings.TrimSpace(string(former)))) })
	}
	create(t, l.Manager, l.bridge)
	t.Cleanup(func() {
		must(t, l.SetACLs(context.Background(), ACLs{}))
		if tables := shell(t, "nft list tables"); strings.Contains(tables, "_acl_") {
			t.Errorf("these tables are left:\n%s", tables)
		}
	})
	must(t, l.set(nil, nil))
	return l
}

// set applies ACLs, and the policies of containers.
func (l *aclLab) set(acls map[string]ACL, policies map[string]Policy) error {
	n := ACLNetwork{ID: l.bridge.ID, Config: l.bridge.Config, Filtered: len(policies) > 0, NICs: map[NICKey]ACLNIC{}}
	for container, policy := range policies {
		n.NICs[NICKey{container, "eth0"}] = ACLNIC{Policy: policy}
	}
	return l.SetACLs(l.t.Context(), ACLs{
		Rules: acls, AddressSets: map[string][]string{"office": {"192.0.2.0/24", "192.0.2.7", "2001:db8::/64"}, "empty": nil},
		Networks: map[string]ACLNetwork{"br0": n},
	})
}

type guest struct {
	namespace
	nic           NIC
	host, address string
}

// plug connects a namespace, which gets its address by DHCP.
func (l *aclLab) plug(name string, number int, s Settings) guest {
	l.t.Helper()
	s.Host.NetworkID, s.Host.Network, s.Host.Name = l.bridge.ID, "br0", name
	g := guest{namespace: namespace{t: l.t}}
	g.nic = NIC{Container: name, Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: fmt.Sprintf("02:00:00:00:00:%02x", number), Settings: s}
	p, err := l.Plug(l.t.Context(), g.nic)
	must(l.t, err)
	inside(l.t, func() (err error) { g.handle, err = netns.New(); return err }, func() error { return nil })
	l.t.Cleanup(func() { must(l.t, errors.Join(l.Unplug(context.Background(), name, ""), g.handle.Close())) })
	must(l.t, changeLink(p.Link, func(link netlink.Link) error { return netlink.LinkSetNsFd(link, int(g.handle)) }))
	g.shell("ip link set lo up; ip link set " + p.Link + " name eth0; ip link set eth0 up")
	g.host, g.address = p.HostName, g.lease("")
	g.shell("ip address add " + g.address + "/24 broadcast + dev eth0; ip route add default via 10.77.0.1")
	return g
}

// lease returns the address that DHCP assigns.
func (g guest) lease(options string) (address string) {
	g.t.Helper()
	g.do(func() error {
		out, err := runShell("busybox udhcpc -fnq -t 30 -T 1 -s /bin/true " + options)
		_, address, _ = strings.Cut(out, "lease of ")
		address, _, _ = strings.Cut(address, " ")
		return err
	})
	return address
}

// arrives reports whether a socket receives a datagram that send emits. It waits long only if it should.
func arrives(t *testing.T, conn *net.UDPConn, should bool, send func()) bool {
	t.Helper()
	for try := 0; try < 2 || should && try < 200; try++ {
		send()
		must(t, conn.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		if _, _, err := conn.ReadFrom(make([]byte, 10)); err == nil {
			return true
		}
	}
	return false
}

// requireUDP requires that a datagram of a new flow from a source address does or does not reach a port.
func (g guest) requireUDP(should bool, source string, to guest, address string, port int) {
	g.t.Helper()
	conn, from := to.listen("", port), g.listen(source, 0)
	defer conn.Close()
	send := func() { _, _ = from.WriteToUDP(make([]byte, 4000), &net.UDPAddr{IP: net.ParseIP(address), Port: port}) }
	if arrives(g.t, conn, should, send) != should {
		g.t.Errorf("UDP from %s to %s, port %d: arrival should be %t", source, address, port, should)
	}
}

func TestFirstACLAppliesToPluggedNICs(t *testing.T) {
	l := newACLLab(t)
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	web.shell("ip address add 10.77.0.250/24 dev eth0")
	web.requireUDP(true, "10.77.0.250", db, db.address, 81)

	acls := map[string]ACL{"db": ingress("protocol=udp dport=80")}
	must(t, l.set(acls, map[string]Policy{"db": policyWith("db")}))
	for _, to := range []string{db.address, "10.77.0.255", "255.255.255.255"} {
		web.requireUDP(true, web.address, db, to, 80)
		web.requireUDP(false, web.address, db, to, 81)
	}
	web.requireUDP(false, "10.77.0.250", db, db.address, 80)
	if again := web.lease(""); again != web.address {
		t.Errorf("the address has changed from %s to %s", web.address, again)
	}

	// Neither a runner with an older view nor the next daemon removes the filters.
	web.nic.Settings.Isolated = true
	_, err := l.Adjust(t.Context(), web.nic)
	must(t, err)
	must(t, l.Detach())
	l.Manager = newTestManager(t, l.cfg.Dir, "c1")
	must(t, l.Start(t.Context(), l.bridge))
	web.requireUDP(false, web.address, db, db.address, 81)
	must(t, l.set(acls, map[string]Policy{"db": policyWith("db")}))
	web.requireUDP(true, web.address, db, db.address, 80)
	web.requireUDP(false, "10.77.0.250", db, db.address, 80)

	must(t, l.set(acls, nil))
	web.requireUDP(true, "10.77.0.250", db, db.address, 81)
	if details := shell(t, "ip -d link show br0"); !strings.Contains(details, "nf_call_iptables 0") {
		t.Errorf("br_netfilter stays enabled: %s", details)
	}
}

func TestHotPluggedNICIsFilteredBeforeTheStateHasIt(t *testing.T) {
	l := newACLLab(t)
	must(t, l.set(map[string]ACL{"db": ingress("protocol=udp dport=80")}, nil))
	db := l.plug("db", 1, Settings{Policy: policyWith("db")})
	web, lost := l.plug("web", 2, Settings{}), l.plug("lost", 3, Settings{Policy: policyWith("db", "missing")})
	web.requireUDP(true, web.address, db, db.address, 80)
	web.requireUDP(false, web.address, db, db.address, 81)
	web.requireUDP(false, web.address, lost, lost.address, 80)
	lost.requireUDP(false, lost.address, db, db.address, 80)
	if unresolved, err := l.ACLProblems(); err != nil || len(unresolved) != 1 || !strings.Contains(unresolved[0], `"missing"`) {
		t.Errorf("the problems are %q, %v", unresolved, err)
	}
	if _, err := l.Plug(t.Context(), NIC{Container: "m", Device: "eth0", Kind: "macvlan", Parent: "br0"}); !errors.Is(err, api.BadRequest) {
		t.Errorf("a macvlan on the bridge: %v", err)
	}
}

// frame returns an Ethernet frame with an IPv4 UDP datagram. tag is empty, or a VLAN header.
func frame(from, to guest, tag []byte, source, destination string, port byte, payload []byte) []byte {
	header := slices.Concat([]byte{0x45, 0, byte((28 + len(payload)) >> 8), byte(28 + len(payload)), 0, 0, 0, 0, 64, 17, 0, 0},
		net.ParseIP(source).To4(), net.ParseIP(destination).To4())
	sum := 0
	for i := 0; i < len(header); i += 2 {
		sum += int(header[i])<<8 | int(header[i+1])
	}
	sum = ^(sum&0xffff + sum>>16)
	header[10], header[11] = byte(sum>>8), byte(sum)
	sender, _ := net.ParseMAC(from.nic.HWAddr)
	receiver, _ := net.ParseMAC(to.nic.HWAddr)
	udp := []byte{0, 68, 0, port, byte((8 + len(payload)) >> 8), byte(8 + len(payload)), 0, 0}
	return slices.Concat[[]byte](receiver, sender, tag, []byte{8, 0}, header, udp, payload)
}

func (g guest) inject(frame []byte) {
	g.do(func() error {
		link, err := linkByName("eth0")
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		_ = unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: link.Attrs().Index}) // a veth reports a drop
		return nil
	})
}

func TestFiltersKeepTheIdentityOfNeighbors(t *testing.T) {
	l := newACLLab(t)
	must(t, l.set(map[string]ACL{"db": ingress("protocol=udp dport=80")}, map[string]Policy{"db": policyWith("db")}))
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{Routes: []string{"10.78.0.0/24", "fd78::/56"}})
	for _, c := range []struct {
		name, source string
		tag          []byte
		port         byte
		arrives      bool
	}{
		{"own address", web.address, nil, 80, true},
		{"routed address", "10.78.0.5", nil, 80, true},
		{"other address", "10.77.0.1", nil, 80, false},
		{"priority tag", web.address, []byte{0x81, 0, 0, 0}, 81, false},
		{"DHCP reply", web.address, nil, 68, false},
	} {
		send := func() { web.inject(frame(web, db, c.tag, c.source, db.address, c.port, []byte("x"))) }
		conn := db.listen("", int(c.port))
		if arrives(t, conn, c.arrives, send) != c.arrives {
			t.Errorf("%s: arrival should be %t", c.name, c.arrives)
		}
		conn.Close()
	}

	request := make([]byte, 236)
	copy(request, []byte{1, 1, 6})
	copy(request[28:], []byte{2, 0, 0, 0, 0, 1})
	everyone := guest{nic: NIC{HWAddr: "ff:ff:ff:ff:ff:ff"}}
	if arrives(t, web.listen("", 67), false, func() { db.inject(frame(db, everyone, nil, "0.0.0.0", "255.255.255.255", 67, request)) }) {
		t.Error("a DHCP request, which meets no egress policy, reaches a neighbor")
	}

	// web releases the lease of db by its hardware address, and then asks for it by its client identifier and name.
	release := slices.Clone(request)
	copy(release[12:], net.ParseIP(db.address).To4())
	release = append(release, 99, 130, 83, 99, 53, 1, 7, 54, 4, 10, 77, 0, 1, 255)
	web.inject(frame(web, everyone, nil, "0.0.0.0", "255.255.255.255", 67, release))
	if got := web.lease("-x 0x3d:01020000000001 -x hostname:db -r " + db.address); got != web.address {
		t.Errorf("web has leased %s, and db has %s", got, db.address)
	}
	web.do(func() error {
		answer, _ := runShell("busybox nslookup -type=a db.incus 10.77.0.1")
		if !strings.HasSuffix(answer, "Address: "+db.address) {
			t.Errorf("db has %s, but: %s", db.address, answer)
		}
		return nil
	})
}

func TestNewNICInheritsNoFlows(t *testing.T) {
	l := newACLLab(t)
	must(t, l.set(map[string]ACL{"db": {}}, map[string]Policy{"db": policyWith("db")}))
	static := Settings{Host: Host{IPv4: "10.77.0.9"}}
	web, former := l.plug("web", 2, Settings{}), l.plug("former", 1, static)
	client := web.listen(web.address, 5000)
	server := former.listen("", 80)
	if !arrives(t, client, true, func() { _, _ = server.WriteTo([]byte("x"), client.LocalAddr()) }) {
		t.Fatal("there is no flow")
	}
	must(t, l.Unplug(t.Context(), "former", ""))
	db := l.plug("db", 1, static)
	if arrives(t, db.listen("", 80), false, func() { _, _ = client.WriteToUDP([]byte("x"), &net.UDPAddr{IP: net.ParseIP(db.address), Port: 80}) }) {
		t.Error("the flow of the former owner of the address reaches the new one")
	}
}

func TestNICsAreDisconnectedWhileTheirRulesCannotBeInstalled(t *testing.T) {
	l := newACLLab(t)
	acls, policies := map[string]ACL{"db": ingress("protocol=udp"), "web": {}}, map[string]Policy{"db": policyWith("db"), "web": policyWith("web")}
	must(t, l.set(acls, policies))
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	requireUp := func(want ...guest) {
		t.Helper()
		for _, g := range []guest{db, web} {
			link, err := linkByName(g.host)
			must(t, err)
			if up := link.Attrs().Flags&net.FlagUp != 0; up != slices.ContainsFunc(want, func(w guest) bool { return w.host == g.host }) {
				t.Errorf("the link of %s is up: %t", g.nic.Container, up)
			}
		}
	}
	path, broken := os.Getenv("PATH"), t.TempDir()
	must(t, os.WriteFile(filepath.Join(broken, "nft"), []byte("#!/bin/sh\nexit 1\n"), 0o755))
	nftPath, _ := exec.LookPath("nft")
	t.Setenv("PATH", broken+":"+path)
	acls = map[string]ACL{"db": ingress("protocol=udp dport=80"), "web": {}}
	if l.set(acls, policies) == nil || l.CheckACLs(t.Context()) == nil {
		t.Error("a failure of nft is not reported")
	}
	requireUp(web)
	if _, err := l.Plug(t.Context(), NIC{Container: "new", Device: "eth0", Kind: "bridged", Parent: "br0", HWAddr: "02:00:00:00:00:03"}); err == nil {
		t.Error("a NIC was plugged without its filters")
	}
	shell(t, nftPath+" flush ruleset")
	if l.restoreACLs(t.Context()) == nil {
		t.Error("a failure to restore the rules is not reported")
	}
	requireUp()

	t.Setenv("PATH", path)
	must(t, l.Close())
	l.Manager = newTestManager(t, l.cfg.Dir, "c1")
	must(t, l.set(acls, policies))
	requireUp(db, web)
	web.requireUDP(true, web.address, db, db.address, 80)
	web.requireUDP(false, web.address, db, db.address, 81)
}

func TestLogHasThePacketsOfRulesAndDefaults(t *testing.T) {
	l := newACLLab(t)
	ctx, cancel := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() { l.WatchFirewall(ctx) })
	defer watcher.Wait()
	defer cancel()
	policy := policyWith("db", "other")
	policy.Ingress.Logged = true
	must(t, l.set(map[string]ACL{"db": ingress("protocol=udp dport=80 state=logged"), "other": {}}, map[string]Policy{"db": policy}))
	db, web := l.plug("db", 1, Settings{}), l.plug("web", 2, Settings{})
	web.requireUDP(true, web.address, db, db.address, 80)
	web.requireUDP(false, web.address, db, db.address, 81)
	web.requireUDP(false, web.address, db, "10.77.0.255", 82)
	dropped := []string{"db ingress drop udp " + db.address + " 81", "db ingress drop udp 10.77.0.255 82"}
	for name, want := range map[string][]string{"db": append(dropped, "db ingress allow udp "+db.address+" 80"), "other": dropped} {
		got := map[string]bool{}
		poll.Require(t, 20*time.Second, "the log of "+name, func() error {
			for _, p := range l.ACLLog(name) {
				if p.Source == web.address {
					got[strings.Join([]string{p.Container, p.Direction, p.Action, p.Protocol, p.Destination, p.DestinationPort}, " ")] = true
				}
			}
			if !slices.Equal(slices.Sorted(maps.Keys(got)), slices.Sorted(slices.Values(want))) {
				return fmt.Errorf("it has %v, want %q", got, want)
			}
			return nil
		})
	}
}

// Each step is applied as a difference, which must succeed and equal a fresh installation.
func TestKernelAcceptsEachKindOfRuleAndChange(t *testing.T) {
	l := newACLLab(t)
	l.plug("db", 1, Settings{})
	long := "a" + strings.Repeat("-", 61) + "z"
	all := ingress("", "action=drop state=disabled", "action=reject state=logged source=@external",
		"source=0.0.0.0/0,::/0,10.0.0.1", "source=255.255.255.255,ffff::/16,0.0.0.0", "source=10.0.0.1-10.0.0.9,10.0.0.5/30 destination=$office",
		"source=@internal,@external,all,$empty,$office", "source=$empty protocol=icmp6", "protocol=tcp sport=1-65535 dport=80,70-90,80,91",
		"protocol=icmp4 type=8 code=0", "protocol=icmp4 code=255", "protocol=icmp6 type=255 code=7 source=all")
	all.Egress = []api.NetworkACLRule{rule("destination=@internal source=10.77.0.0/24"), rule("action=drop state=logged destination=all")}
	listing := func() string {
		return shell(t, "nft list table inet "+l.aclTable()+" | tr ',{}' '\\n' | tr -d '\\t ' | grep . | sed s/^elements=// | sort")
	}
	for n, step := range []struct {
		acls   map[string]ACL
		policy Policy
	}{
		{map[string]ACL{"all": {}}, policyWith("all")},
		{map[string]ACL{"all": all, long: all}, policyWith(long, "all")},
		{map[string]ACL{long: ingress("source=all,@internal"), "all": {}}, policyWith(long)},
		{nil, Policy{}},
	} {
		desired := &ACLs{
			Rules: step.acls, AddressSets: l.acls.desired.AddressSets,
			Networks: map[string]ACLNetwork{"br0": {Config: l.bridge.Config, Filtered: true, Policy: step.policy}},
		}
		next := renderACLs(l.aclTable(), desired, l.acls.nics)
		if len(next.unresolved) > 0 {
			t.Fatalf("step %d: %v", n, next.unresolved)
		}
		must(t, l.runScript(t.Context(), next.scriptFrom(l.acls.installed)))
		l.acls.installed = next
		changed := listing()
		must(t, l.runScript(t.Context(), next.scriptFrom(nil)))
		if fresh := listing(); fresh != changed {
			t.Errorf("step %d: the difference gives\n%s\nand a fresh installation\n%s", n, changed, fresh)
		}
	}
}

func TestChangeOfOneRuleRewritesOnlyItsChains(t *testing.T) {
	nics := map[string]NIC{}
	render := func(port int) *aclRuleset {
		desired := &ACLs{
			Rules:    map[string]ACL{"common": ingress("action=drop source=@external", fmt.Sprint("protocol=tcp dport=", port))},
			Networks: map[string]ACLNetwork{"br0": {Config: map[string]string{"ipv4.address": "10.77.0.1/16"}}},
		}
		for n := range 1000 {
			own := fmt.Sprint("own", n)
			desired.Rules[own] = ACL{}
			nics[own] = NIC{
				Parent: "br0", HWAddr: fmt.Sprintf("02:00:00:00:%02x:%02x", n>>8, n&255),
				Settings: Settings{Host: Host{IPv4: fmt.Sprintf("10.77.%d.%d", 1+n>>8, n&255)}, Policy: policyWith("common", own)},
			}
		}
		return renderACLs("t", desired, nics)
	}
	if script := render(81).scriptFrom(render(80)); strings.Count(script, "\n")-strings.Count(script, " checksum.") != 4 {
		t.Errorf("want a flush and a rule in each table:\n%.2000s", script)
	}
}

func TestNamedSubjects(t *testing.T) {
	remote := func(mac, address string, acls ...string) ACLNIC {
		return ACLNIC{HWAddr: mac, Addresses: []netip.Addr{netip.MustParseAddr(address)}, Policy: policyWith(acls...)}
	}
	r := renderACLs("t", &ACLs{Networks: map[string]ACLNetwork{
		"a": {
			Filtered: true, Config: map[string]string{"ipv4.address": "10.1.0.1/24"}, Hosts: []netip.Addr{netip.MustParseAddr("10.1.0.254")},
			NICs: map[NICKey]ACLNIC{{"c1", "eth0"}: remote("02:00:00:00:00:01", "10.1.0.2", "web")},
		},
		"b": {Filtered: true, NICs: map[NICKey]ACLNIC{
			{"c2", "eth0"}: remote("02:00:00:00:00:02", "10.2.0.2", "web"), {"c3", "eth0"}: remote("02:00:00:00:00:03", "10.1.0.3", "web"),
		}},
	}}, nil)
	for address, want := range map[string]string{
		"10.1.0.2": "@internal web", "fe80::ff:fe00:1": "@internal web", "10.1.0.255": "@internal", "ff02::fb": "@internal",
		"10.2.0.2": "@external web", "10.1.0.1": "@external", "10.1.0.254": "@external", "0.0.0.0": "@external", "2001:db8::1": "@external",
		"10.1.0.3": "", "fe80::ff:fe00:2": "",
	} {
		var got []string
		a := netip.MustParseAddr(address)
		for _, name := range []string{"@internal", "@external", "web"} {
			subjects, _ := aclrule.ParseSubjects(name)
			ranges, err := r.resolve("a", subjects)
			must(t, err)
			if slices.ContainsFunc(merge(ranges, headerOf(a)), func(r aclrule.Range) bool { return !a.Less(r.First) && !r.Last.Less(a) }) {
				got = append(got, name)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s is %q, want %q", address, got, want)
		}
	}
}

func FuzzLoggedPacket(f *testing.F) {
	f.Add(frame(guest{}, guest{}, nil, "10.0.0.1", "10.0.0.2", 80, nil)[2:])
	f.Add(append([]byte{0x60}, make([]byte, 60)...))
	f.Fuzz(func(t *testing.T, packet []byte) {
		if entry, ok := parsePacket(packet); ok && (net.ParseIP(entry.Source) == nil || net.ParseIP(entry.Destination) == nil) {
			t.Errorf("%+v", entry)
		}
	})
}
