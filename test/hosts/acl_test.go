package hosts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"incusd/internal/host/fence"
	"incusd/test/internal/servers"
)

// The ports of the container db, by the rule that decides.
const (
	allPort, defaultPort, dropPort, internalPort, externalPort, namedPort, setPort = 80, 81, 82, 83, 84, 85, 86
	// guardedPort is served by db from its first moment, and no rule allows it.
	guardedPort = 90
	// othersPort is open everywhere except in db, which receives its own broadcasts. No rule allows it.
	othersPort = 91
)

const dbACL = `
ingress:
- {action: allow, state: enabled, protocol: tcp, destination_port: "80,82,88"}
- {action: allow, state: enabled, protocol: udp, destination_port: "80,82"}
- {action: drop, state: logged, protocol: tcp, destination_port: 82}
- {action: drop, state: enabled, protocol: udp, destination_port: 82}
- {action: allow, state: enabled, protocol: tcp, destination_port: 83, source: "@internal"}
- {action: allow, state: enabled, protocol: udp, destination_port: 83, source: "@internal"}
- {action: allow, state: enabled, protocol: tcp, destination_port: 84, source: "@external"}
- {action: allow, state: enabled, protocol: udp, destination_port: 84, source: "@external"}
- {action: allow, state: enabled, protocol: tcp, destination_port: 85, source: client}
- {action: allow, state: enabled, protocol: udp, destination_port: 85, source: client}
- {action: allow, state: enabled, protocol: tcp, destination_port: 86, source: $office}
- {action: allow, state: enabled, protocol: udp, destination_port: 86, source: $office}
egress:
- {action: allow, state: enabled, protocol: tcp, destination_port: 80}
- {action: allow, state: enabled, protocol: udp, destination_port: 80}
- {action: allow, state: enabled, protocol: tcp, destination_port: 83, destination: "@internal"}
- {action: allow, state: enabled, protocol: udp, destination_port: 83, destination: "@internal"}
`

// dbInit makes db serve two ports, and ping the address of far, as early as it can.
const dbInit = `::respawn:/bin/sh -c "ip address add 10.9.0.10/24 broadcast + dev eth0; ip route add default via 10.9.0.1; ` +
	`busybox httpd -p 88; busybox httpd -p 90; exec ping -q -i 0.05 10.9.0.12"` + "\n"

// An aclLab has three members and these containers:
//
//	db      owner   overlay br0   the ACL db
//	near    owner   overlay br0   no ACL
//	far     holder  overlay br0   the ACL client, in the project tenant
//	other   holder  overlay br1   the ACL client
//	plain   holder  bridge br2    no ACL; it reaches br0 through NAT
type aclLab struct {
	*failoverLab
	probes                               *prober
	db, near, far, other, plain, outside *site
	machines                             []*site
}

func newACLLab(t *testing.T) *aclLab {
	forming.Lock()
	defer forming.Unlock()
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft")
	l := &aclLab{failoverLab: &failoverLab{lab: newLab(t)}}
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		t.Skip("br_netfilter is not loaded")
	}
	l.probes = &prober{lab: l.lab}
	l.must(os.Chmod(l.dir, 0o711))
	nft, _ := exec.LookPath("nft")
	wrapper := fmt.Sprintf("#!/bin/sh\ntest ! -e \"$INCUS_DIR.broken\" && exec %s \"$@\"\n", nft)
	l.must(os.WriteFile(filepath.Join(l.dir, "nft"), []byte(wrapper), 0o755))
	l.env = []string{sharedCPUs}
	l.owner, l.holder, l.third = l.host("owner", "192.0.2.101"), l.host("holder", "192.0.2.102"), l.host("third", "192.0.2.103")
	l.holder.stop()
	l.holder.path = l.dir
	l.holder.start()
	for n, h := range l.hosts() {
		// As on Debian, br_netfilter applies only to the bridges that ask for it.
		h.sh(fmt.Sprintf(`cd /proc/sys/net; echo 0 | tee bridge/bridge-nf-call-ip*tables ipv4/icmp_ratemask ipv6/icmp/ratelimit
			ip address add 2001:db8::10%d/64 dev eth0 nodad`, n+1), "")
		l.machines = append(l.machines, &site{h.name, h.ns, []string{h.address, fmt.Sprint("2001:db8::10", n+1)}})
	}
	l.outside = &site{"outside", l.hub, []string{"192.0.2.1", "2001:db8::1"}}
	(&host{lab: l.lab, ns: l.hub}).sh("ip address add 192.0.2.1/24 dev hub; ip address add 2001:db8::1/64 dev hub nodad", "")

	l.owner.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable owner; incus storage create local dir
		incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv4.nat=true ipv6.address=fd42::1/64 ipv6.nat=true
		incus network create br1 bridge.mode=overlay ipv4.address=10.8.0.1/24 ipv4.nat=true ipv6.address=fd43::1/64 ipv6.nat=true
		incus network create br2 ipv4.address=10.7.0.1/24 ipv4.nat=true ipv6.address=fd44::1/64 ipv6.nat=true
		incus profile device add default root disk path=/ pool=local; incus profile device add default eth0 nic network=br0
		incus project create tenant -c features.images=false -c features.profiles=false
		incus image import --alias tiny `+servers.TinyImage(t), "")
	for _, h := range l.hosts()[1:] {
		h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", h.address, l.owner.token(h.name)),
			"admin", "init", "--preseed")
	}
	t.Cleanup(l.cleanUp)
	t.Cleanup(func() {
		_ = os.Remove(l.holder.state + ".broken")
		startAll(l.hosts()...)
		l.holder.await("incus list --project tenant -f csv -c n | xargs -r incus delete --project tenant --force && echo deleted", "deleted$")
	})
	l.owner.sh(`incus network address-set create office 192.0.2.1 2001:db8::1; incus network acl create client
		incus network acl rule add client egress action=allow; incus network acl rule add client ingress action=allow`, "")
	l.owner.feed(dbACL, "network", "acl", "create", "db")
	l.owner.incus("create", "tiny", "db", "--target", "owner", "-d", "eth0,ipv4.address=10.9.0.10")
	l.owner.feed(dbInit, "file", "push", "-", "db/etc/inittab")
	l.owner.sh(`incus start db; incus launch tiny near --target owner -d eth0,ipv4.address=10.9.0.11
		incus launch tiny far --target holder --project tenant -d eth0,ipv4.address=10.9.0.12 -d eth0,security.acls=client
		incus launch tiny other --target holder -d eth0,network=br1 -d eth0,security.acls=client
		incus launch tiny plain --target holder -n br2`, "")
	l.near, l.far, l.other, l.plain = l.enter("near"), l.enter("far", "--project", "tenant"), l.enter("other"), l.enter("plain")
	for _, s := range append([]*site{l.near, l.far, l.other, l.outside}, l.machines...) {
		l.probes.listen(s, allPort, defaultPort, internalPort, othersPort)
	}
	l.findDB(l.owner)
	return l
}

// enter returns the site of a running container, once that has its addresses.
func (l *aclLab) enter(name string, flags ...string) *site {
	l.t.Helper()
	var found []string
	l.eventually(name+" has its addresses", func() error {
		listed, _ := l.holder.try("incus list -f csv -c p46 " + name + " " + strings.Join(flags, " "))
		if found = regexp.MustCompile(`^(\d+),(10\S+) .*,(fd4\S+) `).FindStringSubmatch(listed); found == nil {
			return fmt.Errorf("it has %q", listed)
		}
		return nil
	})
	ns, err := netns.GetFromPath("/proc/" + found[1] + "/ns/net")
	l.must(err)
	l.t.Cleanup(func() { ns.Close() })
	return &site{name, ns, found[2:]}
}

// findDB listens in db after a start, and routes the outside to its member.
func (l *aclLab) findDB(h *host) {
	l.t.Helper()
	l.db = l.enter("db")
	l.probes.listen(l.db, allPort, defaultPort, dropPort, internalPort, externalPort, namedPort, setPort)
	via := l.machines[slices.Index(l.hosts(), h)].addresses
	(&host{lab: l.lab, ns: l.hub}).sh("ip route replace 10.9.0.0/24 via "+via[0]+"; ip route replace fd42::/64 via "+via[1], "")
}

// matrix returns the probes to and from db, except those that involve some sites.
func (l *aclLab) matrix(without ...*site) []probe {
	var probes []probe
	for from, allowed := range map[*site][]int{
		l.near: {internalPort}, l.far: {internalPort, namedPort}, l.other: {externalPort, namedPort}, l.plain: {externalPort},
		l.machines[0]: {externalPort}, l.machines[1]: {externalPort}, l.outside: {externalPort, setPort},
	} {
		if slices.Contains(without, from) {
			continue
		}
		results := map[int]string{allPort: passes, dropPort: dropped}
		for _, port := range []int{defaultPort, internalPort, externalPort, namedPort, setPort} {
			results[port] = map[bool]string{true: passes, false: refused}[slices.Contains(allowed, port)]
		}
		probes = append(probes, between(from, l.db.addresses, results)...)
		if from != l.near && from != l.far {
			continue
		}
		for _, group := range []string{"10.9.0.255", "255.255.255.255", "ff02::1%" + l.indexOfEth0(from)} {
			for port, want := range map[int]string{namedPort: results[namedPort], externalPort: dropped, dropPort: dropped} {
				probes = append(probes, probe{from, "udp", group, port, strings.Replace(want, refused, dropped, 1)})
			}
		}
	}
	for to, internal := range map[*site]string{
		l.near: passes, l.far: passes, l.other: refused, l.outside: refused, l.machines[0]: refused, l.machines[1]: refused,
	} {
		if !slices.Contains(without, to) {
			probes = append(probes, between(l.db, to.addresses, map[int]string{allPort: passes, defaultPort: refused, internalPort: internal})...)
		}
	}
	probes = append(probes, between(l.db, []string{"10.9.0.1", "fd42::1"}, map[int]string{allPort: passes, internalPort: refused})...)
	return append(probes, probe{l.db, "tcp", "10.9.0.1", 53, passes}, probe{l.db, "udp", "10.9.0.255", othersPort, dropped})
}

func (l *aclLab) indexOfEth0(s *site) string {
	link, err := l.at(s.ns).LinkByName("eth0")
	l.must(err)
	return fmt.Sprint(link.Attrs().Index)
}

// echoesOfFar returns the number of echo requests that far has received.
func (l *aclLab) echoesOfFar() string {
	var counters []byte
	l.must(l.far.do(func() (err error) {
		counters, err = os.ReadFile("/proc/thread-self/net/snmp")
		return err
	}))
	lines := regexp.MustCompile(`(?m)^Icmp: .*`).FindAllString(string(counters), 2)
	return strings.Fields(lines[1])[slices.Index(strings.Fields(lines[0]), "InEchos")]
}

// requireClosedDuring requires that db neither accepts nor sends forbidden traffic while it is restarted elsewhere.
func (l *aclLab) requireClosedDuring(what string, restart func()) {
	l.t.Helper()
	echoes := l.echoesOfFar()
	ctx, cancel := context.WithCancel(l.t.Context())
	var senders sync.WaitGroup
	var sent atomic.Int64
	defer senders.Wait()
	defer cancel()
	senders.Go(func() {
		const probeInterval = 20 * time.Millisecond
		for ; ctx.Err() == nil; time.Sleep(probeInterval) {
			for _, from := range []*site{l.far, l.plain} {
				senders.Go(func() {
					q := probe{from, "tcp", "10.9.0.10", guardedPort, refused}
					sent.Add(1)
					if l.probes.send(q) == passes {
						l.t.Errorf("during %s: %s passes", what, q)
					}
				})
			}
		}
	})
	restart()
	l.probes.require("after "+what, []probe{{l.far, "tcp", "10.9.0.10", 88, passes}})
	if now := l.echoesOfFar(); now != echoes {
		l.t.Errorf("during %s, the pings of db have passed: far had received %s, and now %s", what, echoes, now)
	}
	l.t.Logf("%d probes during %s", sent.Load(), what)
}

//test:long
func TestACLsHoldInACluster(t *testing.T) {
	t.Parallel()
	l := newACLLab(t)
	l.probes.require("without an ACL", append(
		between(l.near, l.db.addresses, map[int]string{defaultPort: passes}),
		probe{l.far, "tcp", "10.9.0.10", guardedPort, passes}, probe{l.db, "udp", "10.9.0.255", othersPort, passes}))
	if l.echoesOfFar() == "0" {
		t.Error("the pings of db do not arrive without an ACL")
	}
	l.third.sh("incus config device set db eth0 security.acls=db; incus exec db -- busybox killall ping", "")
	l.probes.require("with the ACL", l.matrix())

	// The flush comes early, because afterwards conntrack must see the handshake on every path.
	for _, h := range l.hosts() {
		h.sh("nft flush ruleset", "")
	}
	for _, h := range l.hosts() {
		h.await("nft list ruleset", "(?s)incus_acl.*pstrt.br2|pstrt.br2.*incus_acl")
	}
	l.probes.require("after a flush", l.matrix())

	l.requirePublishedPortsAreFiltered()
	l.requireChangesApplyAtOnce()
	l.requireIsolationOverridesRules()
	l.requireUnfilteredOverlayIsRouted()

	// The log is gathered from all members.
	l.third.sh("incus network acl show-log db", `(?m)^\{"time":"20[^"]*","proto":"tcp","src":"10.9.0.12","dst":"10.9.0.10",`+
		`"src_port":"\d+","dst_port":"82","action":"drop","direction":"ingress","instance":"db","project":"default"\}$`)
	l.third.sh("incus query /1.0/metrics --raw || true", `(?m)^incus_conntrack_entries [1-9]`)

	l.requireDoctorFindsForwardPolicy()

	for _, h := range l.hosts() {
		h.kill()
	}
	l.probes.require("without daemons", l.matrix())
	l.owner.sh("nft flush ruleset", "") // as in a reboot
	l.owner.spawn()
	l.owner.await("incus stop --force db && echo stopped", "stopped$")
	l.requireClosedDuring("a start without quorum", func() { l.owner.sh("incus start db", "") })
	startAll(l.hosts()...)
	l.holder.awaitVoters()

	l.requireClosedDuring("a move", func() { l.third.await("incus move db --target holder --stateless --refresh && echo moved", "moved$") })
	l.findDB(l.holder)
	l.probes.require("after a move", l.matrix())
	l.third.sh("incus move db --target owner --stateless --refresh", "")

	l.owner.sh("incus config set cluster.failover_timeout=8", "")
	l.owner.incus("config", "set", "db", "replication.interval=1m", "replication.target=holder", "replication.failover=auto")
	l.awaitProtected()
	l.requireHolderWithoutFilterIsRefused()
	l.requireClosedDuring("a failover", func() {
		l.powerOff(l.owner)
		l.holder.await("incus list db -f csv -c sL", "^RUNNING,holder$")
	})
	l.findDB(l.holder)
	l.probes.require("after a failover", l.matrix(l.near, l.machines[0]))
	l.powerOn(l.owner)
}

// requirePublishedPortsAreFiltered checks forwards and NAT proxy devices, for which the translated address and port count.
func (l *aclLab) requirePublishedPortsAreFiltered() {
	l.owner.sh(`incus network forward create br0 192.0.2.50 target_address=10.9.0.10
		incus network forward port add br0 192.0.2.50 tcp 180 10.9.0.1 81; incus network forward port add br0 192.0.2.50 tcp 181 10.9.0.12 81
		incus network forward create br0 192.0.2.103; incus network forward port add br0 192.0.2.103 tcp 180-182,184 10.9.0.10 80-82,84
		incus network forward port add br0 192.0.2.103 udp 180-182,184 10.9.0.10 80-82,84
		incus config device add near web proxy nat=true listen=tcp:192.0.2.101:280-281 connect=tcp:10.9.0.11:80-81`, "")
	l.owner.sh("! incus network forward port add br0 192.0.2.103 tcp 183 10.9.0.10 83", "own address.*@internal")
	probes := []probe{
		{l.db, "tcp", "192.0.2.50", 180, refused}, {l.db, "tcp", "192.0.2.50", 181, refused}, {l.outside, "tcp", "192.0.2.50", 181, passes},
		{l.db, "tcp", "192.0.2.101", 280, passes}, {l.db, "tcp", "192.0.2.101", 281, refused},
	}
	for _, from := range []*site{l.outside, l.plain, l.machines[1]} {
		probes = append(probes, between(from, []string{"192.0.2.50"}, map[int]string{80: passes, 81: refused, 82: dropped, 83: refused})...)
		probes = append(probes, between(from, []string{"192.0.2.103"}, map[int]string{180: passes, 181: refused, 184: passes})...)
	}
	probes = append(probes, between(l.near, []string{"192.0.2.50"}, map[int]string{80: passes, 81: refused})...)
	l.probes.require("through published ports", probes)
	l.owner.sh("incus network forward delete br0 192.0.2.50; incus network forward delete br0 192.0.2.103", "")
}

// requireChangesApplyAtOnce checks that each kind of change is enforced when its request returns.
func (l *aclLab) requireChangesApplyAtOnce() {
	toDB := func(from *site, port int) []probe {
		return between(from, l.db.addresses, map[int]string{port: refused})
	}
	l.third.sh("incus network address-set remove office 192.0.2.1 2001:db8::1", "")
	l.probes.require("after a change of the address set", toDB(l.outside, setPort))
	l.third.sh("incus network address-set add office 192.0.2.1 2001:db8::1", "")

	l.third.sh("incus config device unset far eth0 security.acls --project tenant", "")
	l.probes.require("after a NIC has left a subject", toDB(l.far, namedPort))
	l.third.sh("incus config device set far eth0 security.acls=client --project tenant", "")

	l.third.sh("incus network acl create quiet; incus network acl rule add quiet egress action=reject; incus network set br2 security.acls=quiet", "")
	l.probes.require("after the first ACL of a bridge", toDB(l.plain, allPort))
	l.third.sh("incus network unset br2 security.acls", "")

	l.third.sh(`incus config device add plain eth1 nic network=br0 name=eth1 ipv4.address=10.9.0.13 security.acls=quiet
		incus exec plain -- sh -c 'ip address add 10.9.0.13/24 dev eth1; ip link set eth1 up'`, "")
	l.probes.require("after a hot-plug", []probe{{l.plain, "tcp", "10.9.0.10", allPort, refused}})
	l.third.sh("incus config device remove plain eth1", "")
}

// requireUnfilteredOverlayIsRouted checks the traffic without NAT to and from an overlay without ACLs, also on hosts that enable
// br_netfilter for all bridges.
func (l *aclLab) requireUnfilteredOverlayIsRouted() {
	setNAT := func(on bool) {
		l.third.sh(fmt.Sprintf("for n in br0 br1; do incus network set $n ipv4.nat=%t ipv6.nat=%[1]t; done", on), "")
	}
	setNAT(false)
	l.third.sh("incus config device unset other eth0 security.acls", "")
	for _, h := range l.hosts() {
		h.await("nft list table inet incus | grep -c 'pstrt.br[01]' || true", "^0$")
	}
	for _, global := range []string{"1", "0"} {
		for _, h := range l.hosts() {
			h.sh("echo "+global+" | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables", "")
		}
		l.probes.require("without NAT, and bridge-nf-call="+global, slices.Concat(
			between(l.near, l.other.addresses, map[int]string{allPort: passes}),
			between(l.other, l.near.addresses, map[int]string{allPort: passes}),
			between(l.db, l.other.addresses, map[int]string{allPort: passes, defaultPort: refused}),
			between(l.other, l.db.addresses, map[int]string{allPort: passes, namedPort: refused}),
		))
	}
	l.third.sh("incus config device set other eth0 security.acls=client", "")
	setNAT(true)
}

// requireIsolationOverridesRules checks that a packet must pass both the ACLs and security.isolated.
func (l *aclLab) requireIsolationOverridesRules() {
	l.third.sh("incus network set br0 security.isolated=true", "")
	for _, h := range l.hosts() {
		h.await("nft list chain inet incus in.br0", "drop")
	}
	l.probes.require("with isolation", slices.Concat(
		between(l.near, l.db.addresses, map[int]string{internalPort: passes, defaultPort: refused}),
		between(l.far, l.db.addresses, map[int]string{namedPort: passes, defaultPort: refused}),
		between(l.other, l.db.addresses, map[int]string{allPort: dropped}),
		between(l.plain, l.db.addresses, map[int]string{allPort: dropped}),
		between(l.db, slices.Concat(l.other.addresses, l.machines[0].addresses), map[int]string{allPort: dropped}),
		between(l.db, l.outside.addresses, map[int]string{allPort: passes, defaultPort: refused}),
		[]probe{{l.db, "tcp", "10.9.0.1", 53, passes}},
	))
	l.third.sh("incus network unset br0 security.isolated", "")
}

func (l *aclLab) requireDoctorFindsForwardPolicy() {
	const doctor = "incus cluster doctor 2>&1 | grep -A1 -e firewall_blocks -e acl_"
	l.owner.await(doctor, "^$")
	l.owner.sh(`nft 'table inet filter { chain forward { type filter hook forward priority 0; policy drop;
		ct state established accept; oifname eth0 accept; }; }'`, "")
	l.probes.require("with a forward policy", []probe{{l.near, "tcp", "10.9.0.10", allPort, dropped}})
	l.owner.await(doctor, "blocks traffic between neighbors for containers on br0")
	l.owner.sh(strings.Split(l.owner.sh(doctor+" | grep -A1 'on br0'", "`"), "`")[1], "")
	l.probes.require("after the doctor's remedy", []probe{{l.near, "tcp", "10.9.0.10", allPort, passes}})
	l.owner.sh("nft delete table inet filter", "")
}

func (l *aclLab) requireHolderWithoutFilterIsRefused() {
	l.must(os.WriteFile(l.holder.state+".broken", nil, 0o600))
	l.third.await("incus replica list -f csv", "UNPROTECTED.*cannot enforce network ACLs")
	l.third.sh("! incus move near --target holder --stateless --refresh", "cannot enforce network ACLs")
	l.third.sh("! incus network acl rule add client ingress action=drop protocol=icmp6", "saved, but could not be applied on holder")
	l.probes.require("on a member that cannot filter", []probe{{l.near, "udp", "10.9.0.12", allPort, dropped}})
	l.third.await("incus cluster doctor; true", "acl_unenforced.*holder")
	l.must(os.Remove(l.holder.state + ".broken"))
	l.third.sh("incus network acl rule remove client ingress protocol=icmp6", "")
	l.awaitProtected()
}
