package hosts

import (
	"fmt"
	"strings"
	"testing"

	"incusd/internal/config/application"
	"incusd/test/internal/servers"
)

// inUse initializes a server of a manual with the default answers, and launches web there.
func (m *manual) inUse(name, flags string) *host {
	m.t.Helper()
	h := m.on(name)
	h.sh("incus admin init --auto --network-address "+h.address+" "+flags, "")
	if name != "server1" {
		h.incus("image", "import", servers.Image(m.t, "echo "+name+" >rootfs/build"), "--alias", "debian/13")
	}
	h.incus("launch", "debian/13", "web")
	return h
}

func TestManualJoinWithData(t *testing.T) {
	m := newManual(t, "docs/how-to/join-with-data.md").image()
	m.inUse("server1", "").incus("cluster", "enable", "server1")
	m.inUse("server2", "").sh("incus launch debian/13 db; incus storage volume create default data", "")
	m.inUse("server3", "").sh("incus stop -f web; incus profile set default limits.processes=500", "")
	m.run()
}

// contentScript prints the files that fillServer has written, and those of the snapshot, with $web for the instance web.
const contentScript = `incus exec $web -- cat /root/marker /data/marker; incus file pull --project lab tool/root/marker -
	incus copy $web/before old; incus file pull old/root/marker -; incus delete old
	incus storage volume snapshot list $pool data -f csv -c n; incus exec app -- cat /marker`

const wantContent = "^new\nvolume\ntool\nold\nsnap0\napplication$"

// fillServer uses a server that runs web for a while.
func (h *host) fillServer() {
	h.t.Helper()
	metadata, rootfs := servers.ApplicationImage(h.t, application.Config{Args: []string{"/bin/sleep", "1000"}}, "")
	h.sh(fmt.Sprintf(`incus exec web -- sh -c 'echo old >/root/marker'; incus snapshot create web before
		incus storage volume create default data; incus storage volume attach default data web /data
		incus exec web -- sh -c 'echo new >/root/marker; echo volume >/data/marker'; incus storage volume snapshot create default data
		incus config device add web http proxy listen=tcp:127.0.0.1:8080 connect=tcp:127.0.0.1:80
		incus project create lab -c features.images=false; incus profile show default | incus profile edit default --project lab
		incus launch debian/13 tool --project lab; incus exec tool --project lab -- sh -c 'echo tool >/root/marker'
		incus image import %s %s --alias app; incus launch app app; incus exec app -- sh -c 'echo application >/marker'`, metadata, rootfs), "")
}

//test:long
func TestJoinedContainersMoveAndFailOver(t *testing.T) {
	for driver, flags := range map[string]string{"dir": "", "btrfs": "--storage-backend btrfs --storage-create-loop 1"} {
		t.Run(driver, func(t *testing.T) {
			m := newManual(t, "").image()
			defer m.deleteContainers()
			one, two := m.inUse("server1", flags), m.inUse("server2", flags)
			one.incus("cluster", "enable", "server1")
			two.fillServer()

			say := two.terminal("admin", "init")
			say.answer("clustering?", "yes")
			say.answer("reach this server?", "")
			say.answer("joining an existing cluster?", "yes")
			say.answer("join token?", one.token("server2"))
			say.expect(`renamed to "web-server2"`)
			say.answer("Join with these changes?", "yes")
			say.answer("preseed to be printed?", "")
			m.must(say.end())

			const names = "web=web-server2 pool=default; "
			one.sh(names+contentScript, wantContent)
			subnet := one.sh("incus network get incusbr1 ipv4.address | cut -d. -f1-3", "")
			one.await("incus list --all-projects -f csv -c 4 | grep -cF "+subnet+".", "^3$")
			two.sh("ss -Hltn sport = 8080 | wc -l; incus admin recover list -f csv", "^1$")

			one.sh(`incus move web-server2 --target server1 --stateless --refresh; incus move app --target server1 --stateless --refresh
				incus move tool --project lab --target server1 --stateless --refresh`, "")
			one.sh(names+contentScript, wantContent)
			m.on("server3").sh(joinScript(one.sh("incus cluster add server3 --witness --quiet", ""), "192.0.2.103", ""), "")
			one.awaitVoters()
			one.sh(`incus move web-server2 --target server2 --stateless --refresh; incus config device remove web-server2 http
				incus config set web-server2 replication.interval=1m replication.target=server1 replication.failover=auto`, "")
			one.await("incus replica sync web-server2 && incus replica list -f csv -c f", "PROTECTED$")
			m.powerOff(two) // only web-server2 runs there
			one.await("incus list web-server2 -f csv -c sL", "^RUNNING,server1$")
			one.sh(names+contentScript, wantContent)
		})
	}
}

// The pool gets another name while its volumes are mounted, and the bridge becomes a part of an overlay.
func TestContainersKeepRunningThroughAJoin(t *testing.T) {
	for driver, size := range map[string]string{"dir": "", "btrfs": "size=1GiB"} {
		t.Run(driver, func(t *testing.T) {
			m := newManual(t, "").image()
			defer m.deleteContainers()
			one, two := m.on("server1"), m.on("server2")
			const setup = `incus storage create $pool %s %s; incus profile device add default root disk path=/ pool=$pool
				incus network create br0 ipv4.address=10.9.0.1/24 ipv6.address=none $keys; incus network attach-profile br0 default eth0`
			one.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable server1
				pool=local keys=bridge.mode=overlay; `+fmt.Sprintf(setup, driver, size), "")
			one.incus("launch", "debian/13", "theirs", "-d", "eth0,ipv4.address=10.9.0.5")
			two.incus("image", "import", servers.TinyImage(t), "--alias", "debian/13")
			two.sh("pool=default keys="+highLeases+"; "+fmt.Sprintf(setup, driver, size)+`
				incus network create own ipv4.address=10.8.0.1/24 ipv6.address=none; incus launch debian/13 web; incus launch debian/13 other -n own`, "")
			two.fillServer()
			two.await("incus list --all-projects -f csv -c 4 | grep -c ^10", "^4$")
			const running = `incus list --all-projects -f csv -c np4 | grep -v ^theirs; incus exec web -- busybox grep /data /proc/self/mountinfo | cut -d' ' -f1`
			before := two.sh(running, "")

			two.feed(fmt.Sprintf(`cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %s, keep_data: true,
  rename: [{entity: storage-pool, name: default, new_name: local}]}`, one.token("server2")), "admin", "init", "--preseed")
			one.sh("web=web pool=local; "+contentScript, wantContent)
			one.await("incus exec web -- ping -c 1 -W 1 10.9.0.5 && incus exec other -- ping -c 1 -W 1 10.8.0.1", "(?s)1 packets received.*1 packets received")
			if after := two.sh(running, ""); after != before {
				t.Errorf("before the join:\n%s\nafter it:\n%s", before, after)
			}
			two.sh("ls $INCUS_DIR/storage-pools; pgrep -cf $INCUS_DIR/networks/br0/", "^local\n1$")

			two.shutDown()
			servers.UnmountPools(two.state)
			two.start()
			one.await("web=web pool=local; "+contentScript, wantContent)
			one.await("incus warning list -f csv; incus admin recover list -f csv", "^$")
		})
	}
}

// Both sides have an incusbr0 with a running container, and have enabled clustering.
//
//test:long
func TestDefaultBridgesMergeWithoutARestart(t *testing.T) {
	for _, modes := range [][2]string{{"standard", "standard"}, {"overlay", "standard"}, {"standard", "overlay"}, {"overlay", "overlay"}} {
		t.Run(modes[1]+" joins "+modes[0], func(t *testing.T) {
			m := newManual(t, "").image()
			defer m.deleteContainers()
			one, two := m.inUse("server1", ""), m.inUse("server2", "")
			two.sh("incus delete -f web; incus launch debian/13 db; incus launch debian/13 app", "")
			two.await("incus list -f csv -c 4 | grep -c ^10", "^2$")
			for n, h := range []*host{one, two} {
				h.await("incus list -f csv -c 4 | grep -vc ^10 || true", "^0$")
				h.sh("incus cluster enable "+h.name+"; incus network set incusbr0 bridge.mode="+modes[n], "")
			}
			db := two.sh("incus list ^db -f csv -c 4 | cut -d' ' -f1", "")
			two.sh(`incus exec db -- sh -c 'echo served >/root/index.html; busybox httpd -h /root; busybox httpd -h /root -p 81'
				incus network acl create closed
				incus network acl rule add closed ingress action=reject protocol=tcp destination_port=81
				incus network set incusbr0 security.acls=closed security.acls.default.ingress.action=allow \
					security.acls.default.egress.action=allow
				incus network forward create incusbr0 198.51.100.5 target_address=`+db, "")
			one.sh("ip route add 198.51.100.5 via 192.0.2.102", "")
			const running = "incus list -f csv -c np4 | grep -v ^web; incus exec db -- cat /sys/class/net/eth0/ifindex"
			network := db[:strings.LastIndexByte(db, '.')]
			reaches := fmt.Sprintf(`app() { incus exec app -- busybox timeout 2 busybox "$@"; }
				app nslookup -type=a db.incus %[2]s.1 | grep -F %[1]s >/dev/null && app ping -c 1 192.0.2.101 >/dev/null &&
				! app wget -qO- http://%[1]s:81/ >/dev/null 2>&1 && app wget -qO- http://%[1]s/`, db, network)
			two.await(reaches, "^served$")
			before := two.sh(running, "")
			requireUnchanged := func() {
				t.Helper()
				two.await(reaches, "^served$")
				one.await("busybox timeout 2 busybox wget -qO- http://198.51.100.5/", "^served$")
				if after := two.sh(running, ""); after != before {
					t.Errorf("before the join:\n%s\nafter it:\n%s", before, after)
				}
			}

			token := one.token("server2")
			preseed := fmt.Sprintf("cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %s, keep_data: true}", token)
			subnet := network + ".0/24"
			one.sh("ip route add "+subnet+" via 192.0.2.102", "")
			refusal := two.refused(preseed, "admin", "init", "--preseed")
			if !strings.Contains(refusal, "route of server1 to "+subnet) {
				t.Errorf("the refusal is: %s", refusal)
			}
			one.sh("ip route delete "+subnet, "")
			requireUnchanged()

			say := two.terminal("admin", "init")
			say.answer("clustering?", "yes")
			say.answer("reach this server?", "")
			say.answer("joining an existing cluster?", "yes")
			say.answer("join token?", token)
			say.expect(`created on all members as "incusbr1"`)
			say.answer("Join with these changes?", "yes")
			say.answer("preseed to be printed?", "")
			m.must(say.end())
			two.sh("incus network list-leases incusbr1 -f csv | grep -cF "+db+",", "^1$")
			two.sh("ip -o link show master incusbr0 | grep -c veth || true", "^0$")
			requireUnchanged()
			if modes[1] == "overlay" { // the remedy for a routed bridge
				one.await("incus exec web -- busybox timeout 2 busybox wget -qO- http://"+db+"/", "^served$")
			}

			two.kill()
			two.start()
			requireUnchanged()
			two.incus("restart", "-f", "app")
			two.await(reaches, "^served$")
			one.await("incus warning list -f csv | grep -c incusbr || true", "^0$")
		})
	}
}

// Only the LAN's router has a route to the subnet, so no server's route table shows it.
func TestJoinCapturesNoSubnetThatTheRouterRoutes(t *testing.T) {
	m := newManual(t, "").image()
	defer m.deleteContainers()
	one, two, router := m.inUse("server1", ""), m.inUse("server2", ""), m.attach("router", "192.0.2.250")
	router.sh("echo 1 >/proc/sys/net/ipv4/ip_forward", "")
	one.sh("incus cluster enable server1; ip route replace default via 192.0.2.250", "")
	two.sh(`ip route replace default via 192.0.2.250; incus network create srvbr0 ipv4.address=10.66.0.1/24 ipv6.address=none
		incus delete -f web; incus launch debian/13 db -n srvbr0`, "")
	theirs := one.sh("incus network get incusbr0 ipv4.address | cut -d. -f1-3", "") + ".0/24"
	token := one.token("server2")
	preseed := fmt.Sprintf("cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %s, keep_data: true}", token)

	router.sh("ip route add 10.66.0.0/24 via 192.0.2.102; ip route add "+theirs+" via 192.0.2.101", "")
	refusal := two.refused(preseed, "admin", "init", "--preseed")
	for _, want := range []string{`"srvbr0" is reachable from server1`, `"incusbr0" is reachable from this server`} {
		if !strings.Contains(refusal, want) {
			t.Errorf("the refusal is: %s", refusal)
		}
	}

	router.sh("ip route delete 10.66.0.0/24; ip route delete "+theirs, "")
	two.sh("echo '"+preseed+"' | incus admin init --preseed 2>&1", `10.66.0.0/24 of this server's network "srvbr0" has no NAT`)
	one.sh("incus list ^db -f csv -c s", "^RUNNING$")
}

// The import begins after the activation, from which the members know the server by another address in the mesh.
func TestServerBehindNATJoinsWithItsData(t *testing.T) {
	i := newInternet(t)
	one, inside := i.server("one", "203.0.113.11"), i.lan("router", "203.0.113.2", keepsPorts).server("office", "192.168.1.11")
	l := i.bootstrap(one, enableMesh)
	l.add(inside)
	inside.sh("incus storage create local dir; incus profile device add default root disk path=/ pool=local", "")
	inside.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	inside.incus("launch", "tiny", "web")
	before := inside.sh("incus list -f csv -c np", "")

	inside.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %s, keep_data: true}", inside.address, l.invite(inside, "")),
		"admin", "init", "--preseed")
	l.awaitMesh()
	one.sh("incus list -f csv -c npL", "^"+before+",office$")
}

func TestJoinRefusesWhatWouldFailAfterIt(t *testing.T) {
	m := newManual(t, "").image()
	defer m.deleteContainers()
	one, two := m.inUse("server1", ""), m.inUse("server2", "")
	one.sh("incus cluster enable server1; ip link add br7 type bridge", "")
	two.sh(`incus network create br7; incus launch debian/13 paused; incus pause paused; mkdir $INCUS_DIR/gone
		incus config device add web data disk source=$INCUS_DIR/gone path=/data; rmdir $INCUS_DIR/gone
		incus launch debian/13 guarded; incus config set guarded security.protection.start=true
		ip link add br8 type bridge; incus launch debian/13 orphan; incus config device add orphan eth1 nic nictype=bridged parent=br8
		ip link delete br8; ip link add br9 type bridge; incus network create mine
		incus launch debian/13 plain; incus config device add plain eth0 nic nictype=bridged parent=incusbr0 name=eth0`, "")
	refusal := two.refused(fmt.Sprintf(`cluster: {enabled: true, server_address: 192.0.2.102, cluster_token: %s, keep_data: true, allow_restart: true,
  rename: [{entity: instance, name: web, new_name: web2}, {entity: network, name: mine, new_name: br9}]}`, one.token("server2")),
		"admin", "init", "--preseed")
	if strings.Contains(refusal, `"plain"`) {
		t.Errorf("a NIC whose parent is a managed bridge is refused: %s", refusal)
	}
	for _, want := range []string{
		"server1 has an interface of that name", `this server has an interface "br9"`, "it is paused", "Missing source path", "startup protection",
		`Parent device "br8"`,
	} {
		if !strings.Contains(refusal, want) {
			t.Errorf("the refusal lacks %q: %s", want, refusal)
		}
	}
	two.sh("incus list -f csv -c ns", "^guarded,RUNNING\norphan,RUNNING\npaused,FROZEN\nplain,RUNNING\nweb,RUNNING$")
}
