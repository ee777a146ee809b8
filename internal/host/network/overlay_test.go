package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// A namespace stands for another host or a container.
type namespace struct {
	t      *testing.T
	handle netns.NsHandle
}

// inside calls f on a thread in the namespace or, if enter creates one, in that.
func inside(t *testing.T, enter, f func() error) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		home, err := netns.Get()
		if err == nil {
			if err = enter(); err == nil {
				err = f()
			}
			err = errors.Join(err, netns.Set(home), home.Close()) // this may be the main thread, which /proc/self describes
		}
		done <- err
	}()
	must(t, <-done)
}

// linkedNamespace returns a new namespace whose eth0 is the peer of the interface name.
func linkedNamespace(t *testing.T, name string) namespace {
	t.Helper()
	ns := namespace{t: t}
	inside(t, func() (err error) { ns.handle, err = netns.New(); return err }, func() error { return nil })
	t.Cleanup(func() { _ = errors.Join(removeLink(name), ns.handle.Close()) })
	must(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name, TxQLen: -1}, PeerName: "eth0", PeerNamespace: netlink.NsFd(ns.handle)}))
	shell(t, "ip link set "+name+" up")
	ns.shell("ip link set eth0 up")
	return ns
}

func (ns namespace) do(f func() error) {
	ns.t.Helper()
	inside(ns.t, func() error { return netns.Set(ns.handle) }, f)
}

func runShell(script string) (string, error) {
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := runShell(script)
	must(t, err)
	return out
}

func (ns namespace) shell(script string) {
	ns.t.Helper()
	ns.do(func() error { _, err := runShell(script); return err })
}

func (ns namespace) listen(address string, port int) *net.UDPConn {
	ns.t.Helper()
	var conn *net.UDPConn
	ns.do(func() (err error) {
		conn, err = net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(address), Port: port})
		return err
	})
	ns.t.Cleanup(func() { conn.Close() })
	return conn
}

var hostEndpoint = Endpoint{Key: "host", Member: "here", Host: true, HWAddr: "02:00:00:00:00:01", IPv4: "10.60.255.254", IPv6: "fd60::fffe"}

// overlayLab returns the overlay ov0 of the member "here", and the namespace on its LAN. lan is the prefix of the LAN's
// addresses: 1 and 11 are this host's, 2 and 3 those of other members, and 9 is no member's.
func overlayLab(t *testing.T, lan string, config map[string]string) (*Manager, Network, Overlay, namespace) {
	t.Helper()
	m := newTestManager(t, readable(t), "c1")
	for _, tool := range []string{"nft", "ip", "bridge", "dnsmasq"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	others, length := linkedNamespace(t, "lan0"), "/24"
	if strings.Contains(lan, ":") {
		length = "/64 nodad"
	}
	shell(t, fmt.Sprintf("for n in 1 11; do ip address add %s$n%s dev lan0; done", lan, length))
	others.shell(fmt.Sprintf("for n in 2 3 9; do ip address add %s$n%s dev eth0; done", lan, length))
	all := map[string]string{"bridge.mode": "overlay", "ipv4.address": "10.60.0.1/16", "ipv6.address": "fd60::1/64", "ipv6.nat": "true"}
	maps.Copy(all, config)
	n := bridge("ov0", all)
	cluster := Overlay{Member: "here", Port: api.DefaultOverlayPort, VNI: 7, MTU: 1430, Tunnels: map[string]netip.Addr{
		"here": netip.MustParseAddr(lan + "1"), "two": netip.MustParseAddr(lan + "2"), "three": netip.MustParseAddr(lan + "3"),
	}}
	m.SetOverlay(t.Context(), n.ID, cluster, map[string]Endpoint{"host": hostEndpoint})
	create(t, m, n)
	return m, n, cluster, others
}

func testEndpoint(n int, member string) Endpoint {
	return Endpoint{
		Key: fmt.Sprint(n), Member: member, Name: fmt.Sprint("c", n), HWAddr: fmt.Sprintf("10:66:6a:00:%02x:%02x", n>>8, n&0xff),
		IPv4: fmt.Sprintf("10.60.%d.%d", 1+n>>8, n&0xff), IPv6: fmt.Sprintf("fd60::1:%x", n),
	}
}

// A tunnelTap sends VXLAN packets, and reads the frames that the bridge has received.
type tunnelTap struct {
	t      *testing.T
	socket int
	marks  int
}

// testEtherType is reserved for experiments.
const testEtherType = 0x88b5

func newTunnelTap(t *testing.T, bridge string) *tunnelTap {
	link, err := linkByName(bridge)
	must(t, err)
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, testEtherType))
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { unix.Close(socket) })
	must(t, unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: link.Attrs().Index}))
	must(t, unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 50_000}))
	return &tunnelTap{t: t, socket: socket}
}

// A probe is a broadcast frame that a sender encapsulates for the tunnel port of an address.
type probe struct {
	from *net.UDPConn
	to   string
	mac  string
}

// send returns the mark in the frame.
func (tap *tunnelTap) send(p probe) []byte {
	tap.marks++
	mac, err := net.ParseMAC(p.mac)
	must(tap.t, err)
	mark := fmt.Appendf(nil, "mark %d.", tap.marks)
	packet := slices.Concat([]byte{8, 0, 0, 0, 0, 0, 7, 0}, bytes.Repeat([]byte{0xff}, 6), mac, binary.BigEndian.AppendUint16(nil, testEtherType), mark)
	_, err = p.from.WriteTo(packet, &net.UDPAddr{IP: net.ParseIP(p.to), Port: api.DefaultOverlayPort})
	must(tap.t, err)
	return mark
}

// deliver repeats a probe until it is received, and returns all that was received.
func (tap *tunnelTap) deliver(p probe, receive func([]byte) int) (received []byte) {
	tap.t.Helper()
	buffer := make([]byte, 1500)
	poll.Require(tap.t, time.Minute, fmt.Sprintf("a probe from %s arrives at %s", p.from.LocalAddr(), p.to), poll.True(func() bool {
		mark := tap.send(p)
		for n := receive(buffer); n > 0; n = receive(buffer) {
			received = append(received, buffer[:n]...)
		}
		return bytes.Contains(received, mark)
	}))
	return received
}

func (tap *tunnelTap) receive(buffer []byte) int {
	n, _ := unix.Read(tap.socket, buffer)
	return n
}

func TestTunnelAcceptsOnlyMembers(t *testing.T) {
	for lan, guest := range map[string]struct{ address, gateway, option string }{
		"192.0.2.":   {"10.60.0.5", "10.60.0.1", ""},
		"2001:db8::": {"fd60::5", "fd60::1", "nodad"},
	} {
		t.Run(lan, func(t *testing.T) {
			m, n, _, others := overlayLab(t, lan, nil)
			container := linkedNamespace(t, "guest0")
			shell(t, "ip link set guest0 master ov0; for link in all ov0; do echo 0 >/proc/sys/net/ipv4/conf/$link/rp_filter; done")
			container.shell(fmt.Sprintf("ip address add %[1]s dev eth0 %[2]s; ip address add %[3]s3 dev eth0 %[2]s; ip route add %[4]s dev eth0; ip route add default via %[4]s",
				guest.address, guest.option, lan, guest.gateway))
			const mac = "10:66:6a:00:00:99"
			tap, member, tenant := newTunnelTap(t, n.Name), others.listen(lan+"2", api.DefaultOverlayPort), container.listen(guest.address, 0)
			atMember := func(buffer []byte) int {
				must(t, member.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
				n, _ := member.Read(buffer)
				return n
			}
			genuine, throughNAT := probe{member, lan + "1", mac}, probe{tenant, lan + "2", mac}
			forged := map[string]probe{
				"a host that is no member":            {others.listen(lan+"9", 0), lan + "1", mac},
				"a member, to a second address":       {member, lan + "11", mac},
				"a container, to its gateway":         {tenant, guest.gateway, mac},
				"a container with a member's address": {container.listen(lan+"3", 0), lan + "1", mac},
			}

			// Without the rules every probe arrives, so the test can fail.
			shell(t, "nft flush ruleset")
			must(t, m.setBridgeRules(t.Context(), n))
			for _, p := range forged {
				tap.deliver(p, tap.receive)
			}
			tap.deliver(throughNAT, atMember)

			must(t, m.restoreRules(t.Context()))
			forged["another member's gateway"] = probe{member, lan + "1", m.hardwareAddress(n).String()}
			for name, p := range forged {
				if mark := tap.send(p); bytes.Contains(tap.deliver(genuine, tap.receive), mark) {
					t.Errorf("the bridge has received the frame of %s", name)
				}
			}
			own, err := net.ListenUDP("udp", nil)
			must(t, err)
			defer own.Close()
			if mark := tap.send(throughNAT); bytes.Contains(tap.deliver(probe{own, lan + "2", mac}, atMember), mark) {
				t.Error("a container's packet was forwarded to a member's tunnel port")
			}
		})
	}
}

// forwarding lists the forwarding entries and host routes of ov0.
func forwarding(t *testing.T) string {
	t.Helper()
	out := shell(t, fmt.Sprintf("bridge fdb show dev %s; ip route show dev %[2]s; ip -6 route show dev %[2]s", TunnelLink("ov0"), HostLink("ov0")))
	return strings.Join(slices.Sorted(slices.Values(regexp.MustCompile(`\S+ dst \S+|\S+ proto static`).FindAllString(out, -1))), "; ")
}

func TestForwardingFollowsEndpointsAndMembers(t *testing.T) {
	m, n, cluster, _ := overlayLab(t, "192.0.2.", map[string]string{"ipv6.dhcp.stateful": "true"})
	const flood, routes = "00:00:00:00:00:00 dst 192.0.2.2; 00:00:00:00:00:00 dst 192.0.2.3", "; 10.60.1.1 proto static; 10:66:6a:00:00:01 dst 192.0.2.%d; fd60::1:1 proto static"
	require := func(what, want string) {
		t.Helper()
		if got := forwarding(t); got != want {
			t.Errorf("%s:\n got %s\nwant %s", what, got, want)
		}
	}
	for _, step := range []struct{ member, want string }{
		{"two", flood + fmt.Sprintf(routes, 2)}, {"here", flood}, {"two", flood + fmt.Sprintf(routes, 2)}, {"three", flood + fmt.Sprintf(routes, 3)},
	} {
		m.UpdateEndpoints(t.Context(), n.ID, map[string]Endpoint{"1": testEndpoint(1, step.member)})
		require("on "+step.member, step.want)
	}

	// The next daemon leaves everything in place until it knows the cluster.
	want := forwarding(t)
	must(t, m.Detach())
	next := newTestManager(t, m.cfg.Dir, "c1")
	must(t, next.Start(t.Context(), n))
	require("after a restart", want)
	if s, _ := next.State(n.Name); s.MTU != cluster.MTU {
		t.Errorf("the MTU is %d after a restart", s.MTU)
	}
	next.SetOverlay(t.Context(), n.ID, cluster, map[string]Endpoint{"host": hostEndpoint, "1": testEndpoint(1, "three")})
	shell(t, "ip link delete "+TunnelLink(n.Name)+"; ip link delete "+HostLink(n.Name))
	next.SetOverlay(t.Context(), n.ID, cluster, nil)
	require("after a repair", want)

	cluster.Tunnels = map[string]netip.Addr{"here": cluster.Tunnels["here"], "three": netip.MustParseAddr("192.0.2.9")}
	next.SetOverlay(t.Context(), n.ID, cluster, nil)
	require("after a removal and a new address", "00:00:00:00:00:00 dst 192.0.2.9"+fmt.Sprintf(routes, 9))
	next.UpdateEndpoints(t.Context(), n.ID, map[string]Endpoint{"1": {}})
	require("after a deletion", "00:00:00:00:00:00 dst 192.0.2.9")
	must(t, next.Start(t.Context(), n))

	cluster.Tunnels = map[string]netip.Addr{"here": cluster.Tunnels["here"], "three": netip.MustParseAddr("2001:db8::3")}
	next.SetOverlay(t.Context(), n.ID, cluster, nil)
	if err := next.Start(t.Context(), n); !errors.As(err, new(DegradedError)) || !strings.Contains(err.Error(), "different IP versions") {
		t.Errorf("with mixed IP versions: %v", err)
	}
}

func TestBadAddressOfOneMemberLeavesTheOtherTunnelsAlone(t *testing.T) {
	m, n, cluster, _ := overlayLab(t, "192.0.2.", nil)
	for address, warning := range map[string]string{
		"127.0.1.1": "", "::1": "", "2001:db8::3": "", "192.0.2.11": "also belongs to this host", "10.60.0.1": "also belongs to this host",
	} {
		cluster.Tunnels = maps.Clone(cluster.Tunnels)
		cluster.Tunnels["three"] = netip.MustParseAddr(address)
		m.SetOverlay(t.Context(), n.ID, cluster, nil)
		if got := forwarding(t); got != "00:00:00:00:00:00 dst 192.0.2.2" {
			t.Errorf("with a member at %s: %s", address, got)
		}
		if err := m.Start(t.Context(), n); (err == nil) != (warning == "") || !strings.Contains(fmt.Sprint(err), warning) {
			t.Errorf("with a member at %s: %v", address, err)
		}
	}
}

// Allocations stand for the cost, because they do not depend on the load of the host.
//
//test:norace
func TestThousandthEndpointCostsAtMostTwiceTheHundredth(t *testing.T) {
	m, n, _, _ := overlayLab(t, "192.0.2.", nil)
	count := 0
	add := func() {
		count++
		m.UpdateEndpoints(t.Context(), n.ID, map[string]Endpoint{fmt.Sprint(count): testEndpoint(count, "two")})
	}
	costAt := func(total int) float64 {
		for count < total-21 {
			add()
		}
		began := time.Now()
		defer func() { t.Logf("endpoint %d: %v", total, time.Since(began)/21) }()
		return testing.AllocsPerRun(20, add)
	}
	if early, late := costAt(100), costAt(1000); late > 2*early {
		t.Errorf("%.0f allocations for the 100th endpoint, %.0f for the 1000th", early, late)
	}
	if got := strings.Count(forwarding(t), "10:66:6a"); got != 1000 {
		t.Errorf("%d forwarding entries", got)
	}
}

func TestNICOnAnOverlayGetsItsDHCPv6AddressBack(t *testing.T) {
	m, n, _, _ := overlayLab(t, "192.0.2.", map[string]string{"ipv6.dhcp.stateful": "true"})
	must(t, m.stopServer(n))
	must(t, m.writeFile(n, leaseFile, "duid 00:01:02\n0 1 fd60::1:1 c1 00:01:03\n0 1 fd60::1:2 c2 00:01:04\n"))
	must(t, m.Start(t.Context(), n))
	e := testEndpoint(1, "here")
	host := Host{NetworkID: n.ID, Network: n.Name, Name: e.Name, IPv6: e.IPv6, Overlay: true}
	_, err := m.Plug(t.Context(), NIC{Container: "c1", Device: "eth0", Kind: "bridged", Parent: n.Name, HWAddr: e.HWAddr, Settings: Settings{Host: host}})
	must(t, err)
	must(t, m.Unplug(t.Context(), "c1", ""))
	must(t, m.stopServer(n)) // it rewrites the file when it starts
	leases, err := m.Leases(n)
	must(t, err)
	if got := fmt.Sprint(leases); strings.Contains(got, "fd60::1:1") || !strings.Contains(got, "fd60::1:2") {
		t.Errorf("leases: %s", got)
	}
}

func TestNewOverlayHasAnOptionsFileBeforeItsMTUIsKnown(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	rules(t)
	n := bridge("ov0", map[string]string{"bridge.mode": "overlay", "ipv4.address": "10.60.0.1/16"})
	create(t, m, n)
	if text, err := os.ReadFile(filepath.Join(m.dir(n), optionsFile)); err != nil || len(text) > 0 {
		t.Errorf("the file has %q: %v", text, err)
	}
}

func TestOverlayThatCannotWorkIsRefused(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	rules(t)
	taken, err := net.ListenPacket("udp", ":4900")
	must(t, err)
	defer taken.Close()
	pair(t, "ovext0", "ovext1")
	redirect := DNAT{Protocol: "udp", Listen: netip.IPv4Unspecified(), ListenPorts: api.Ports{{First: 4901, Last: 4909}}, Target: netip.MustParseAddr("10.0.0.2")}
	must(t, m.SetDNAT(t.Context(), "proxy1", "ovext0", []DNAT{redirect}))
	defer func() { must(t, m.SetDNAT(t.Context(), "proxy1", "", nil)) }()
	for setting, want := range map[string]string{
		"overlay.port=4905": "UDP port 4905 is in use",
		"overlay.port=4900": "UDP port 4900 is in use", "overlay.address=192.0.2.77": "No interface",
		"bridge.external_interfaces=ovext0": "cannot have bridge.external_interfaces", "dns.mode=dynamic": "cannot have dns.mode",
	} {
		key, value, _ := strings.Cut(setting, "=")
		n := bridge("ov1", map[string]string{"bridge.mode": "overlay", "ipv4.address": "none", key: value})
		if err := m.Create(t.Context(), n); err == nil || !strings.Contains(err.Error(), want) || hasLink(n.Name) {
			t.Errorf("%s: %v", setting, err)
		}
	}
}

func TestDNSMasqOfABridgeInUseIsAdopted(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	pair(t, "adopt1", "adopt2")
	used := bridge("adopt0", map[string]string{"ipv4.address": "10.61.0.1/24", "bridge.external_interfaces": "adopt1"})
	idle := bridge("idle0", map[string]string{"ipv4.address": "10.62.0.1/24"})
	create(t, m, used)
	create(t, m, idle)
	pids := func(n Network) []int {
		all, err := processesWith(m.leaseArg(n))
		must(t, err)
		return all
	}
	restart := func(n Network) {
		must(t, m.Detach())
		m = newTestManager(t, m.cfg.Dir, "c1")
		must(t, m.Start(t.Context(), n))
	}
	first := pids(used)
	if restart(used); len(first) != 1 || !slices.Equal(pids(used), first) || len(pids(idle)) > 0 {
		t.Fatalf("the processes were %v and are %v; the idle bridge has %v", first, pids(used), pids(idle))
	}
	must(t, stopProcess(first[0]))
	answers(t, "10.61.0.1") // an adopted process is supervised
	second := pids(used)
	used.Config["dns.search"] = "example.com"
	if restart(used); len(pids(used)) != 1 || slices.Equal(pids(used), second) {
		t.Errorf("with another configuration, the processes were %v and are %v", second, pids(used))
	}
	restart(used)
	if must(t, m.Close()); len(pids(used)) > 0 {
		t.Error("an adopted process outlives Close")
	}
}
