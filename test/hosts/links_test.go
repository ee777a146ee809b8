package hosts

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/test/internal/servers"
)

// wiredLab returns three servers behind wires with that MTU. The first so many of them form a cluster.
func wiredLab(t *testing.T, mtu, members int, env ...string) (hosts []*host, wires []*wire) {
	t.Parallel()
	l := newLab(t)
	l.env = env
	for n := 1; n <= 3; n++ {
		h := l.host(fmt.Sprint("node", n), fmt.Sprint("192.0.2.10", n))
		hosts, wires = append(hosts, h), append(wires, h.rewire(mtu))
	}
	hosts[0].sh("incus config set core.https_address=192.0.2.101; incus cluster enable node1", "")
	for _, h := range hosts[1:members] {
		h.sh(joinScript(hosts[0].token(h.name), h.address, ""), "")
	}
	if members == 3 {
		hosts[0].awaitVoters()
	}
	return hosts, wires
}

// doctorErrors is a script that prints the errors of the doctor about the cluster, each with its next step.
const doctorErrors = `incus cluster doctor | grep -A1 '^.ERROR' || true`

//test:long
func TestDoctorRecognizesALinkThatDropsLargePackets(t *testing.T) {
	for name, test := range map[string]struct {
		mtu           int
		maxOut, maxIn int64
	}{
		"outbound":           {1500, 1400, 0},
		"inbound":            {1500, 0, 1400},
		"jumbo, nearly full": {9000, 8950, 8950},
	} {
		t.Run(name, func(t *testing.T) {
			hosts, wires := wiredLab(t, test.mtu, 3)
			wires[2].maxOut.Store(test.maxOut)
			wires[2].maxIn.Store(test.maxIn)
			ping := fmt.Sprintf("ping -c 3 -M do -s %d 192.0.2.101", test.mtu-28)
			check := func() {
				for _, h := range []*host{hosts[0], hosts[2]} {
					said := h.await(doctorErrors, fmt.Sprintf(
						`link_mtu: The network between node3 and node1 and node2 drops large packets.* %d bytes.\s+-> on node3, .*%s;`, test.mtu, ping))
					t.Log(h.name, said)
					if strings.Contains(said, "hung") || strings.Contains(said, "start incusd") {
						t.Errorf("%s blames a daemon:\n%s", h.name, said)
					}
				}
			}
			check()
			hosts[0].sh(`incus config set user.large="$(head -c 20000 /dev/zero | tr '\0' x)"`, "")
			hosts[2].kill() // it then has no connection from before the fault
			hosts[2].spawn()
			check()

			servers.Need(t, "ping")
			hosts[2].sh("! "+ping+" -i 0.2 -W 0.3; ping -c 1 -M do -s 1372 192.0.2.101", "")
			wires[2].maxOut.Store(0)
			wires[2].maxIn.Store(0)
			hosts[0].await(doctorErrors, "^$")
		})
	}
}

//test:long
func TestAbandonedChangeDoesNotOverwriteALaterOne(t *testing.T) {
	servers.Need(t, "ss")
	hosts, wires := wiredLab(t, 1500, 3, sharedCPUs)
	follower := hosts[2]
	hosts[0].await("incus admin cluster transfer-leader node1; incus cluster list -f csv -c nr", "node1,.*database-leader")
	follower.incus("config", "set", "user.x=first")
	wires[2].maxOut.Store(1400)
	follower.sh(`! incus config set user.x=abandoned user.pad="$(head -c 4000 /dev/zero | tr '\0' x)"`, "Outcome unknown")
	wires[2].maxOut.Store(0)
	hosts[0].incus("config", "set", "user.x=last")
	follower.await("ss -Htn | awk '$3 > 4000' | wc -l", "^0$") // no socket holds the change any more
	follower.await("incus config set user.y=1 && incus config get user.x", "^last$")
}

//test:long
func TestAbandonedForwardedRequestDoesNotOverwriteALaterChange(t *testing.T) {
	servers.Need(t, "ss")
	hosts, wires := wiredLab(t, 1500, 3, sharedCPUs)
	const patch = `incus query -X PATCH '/1.0?target=node2' -d '{"config": {"user.x": "%s"}}'`
	hosts[0].await("incus admin cluster transfer-leader node1; incus cluster list -f csv -c nr", "node1,.*database-leader")
	hosts[2].sh(fmt.Sprintf(patch, "first"), "") // opens the connection
	wires[2].maxOut.Store(1)
	hosts[2].sh("! "+fmt.Sprintf(patch, "abandoned"), "check the result before you retry")
	hosts[0].incus("config", "set", "user.x=last")
	wires[2].maxOut.Store(0)
	hosts[2].await("ss -Htn state fin-wait-1 | wc -l", "^0$") // no closed socket holds the request any more
	hosts[1].await("incus config set user.y=1 && incus config get user.x", "^last$")
}

func TestInterruptedCommandDoesNotOverwriteALaterChange(t *testing.T) {
	servers.Need(t, "ss")
	t.Parallel()
	l := newLab(t)
	server, laptop := l.host("server", "192.0.2.101"), l.host("laptop", "192.0.2.200")
	laptop.stop()
	link := laptop.rewire(9000)
	server.rewire(9000)
	server.incus("config", "set", "core.https_address="+server.address)
	laptop.incus("remote", "add", "prod", server.sh("incus config trust add -q laptop", ""))
	link.maxOut.Store(3000) // the handshake passes
	command := laptop.command(t.Context(), "incus", "config", "set", "prod:", "user.x=abandoned", "user.pad="+strings.Repeat("x", 20000))
	l.must(laptop.launch(command))
	const holdingSockets = "ss -Htn | awk '$3 > 4000' | wc -l"
	laptop.await(holdingSockets, "^1$")
	l.must(command.Process.Signal(os.Interrupt))
	if command.Wait() == nil {
		t.Fatal("the interrupted command has succeeded")
	}
	laptop.sh(holdingSockets, "^0$")
	server.incus("config", "set", "user.x=last")
	link.maxOut.Store(0)
	laptop.sh("incus config get prod: user.x", "^last$")
}

func TestDoctorStillCallsAStoppedProcessHung(t *testing.T) {
	hosts, _ := wiredLab(t, 1500, 3)
	process := hosts[2].daemon
	hosts[2].must(process.Signal(syscall.SIGSTOP))
	defer func() { hosts[2].must(process.Signal(syscall.SIGCONT)) }()
	began := time.Now()
	said := hosts[0].await(doctorErrors, "member_offline: node3 accepts connections .* its daemon is hung")
	t.Log(time.Since(began), said)
	if strings.Contains(said, "MTU") {
		t.Error(said)
	}
}

//test:long
func TestJoinRecognizesALinkThatDropsLargePackets(t *testing.T) {
	for name, test := range map[string]struct {
		mtu           int
		maxOut, maxIn int64
		says          string
	}{
		"outbound":        {1500, 1400, 0, `TCP connected, but the TLS handshake did not finish: .* MTU of 1500 .*ping -c 3 -M do -s 1472 192.0.2.101`},
		"inbound":         {1500, 0, 1400, `TCP connected, but the TLS handshake did not finish: .* MTU of 1500 .*ping -c 3 -M do -s 1472 192.0.2.101`},
		"jumbo, outbound": {9000, 8950, 0, `TCP connected, but the TLS handshake did not finish: .* MTU of 9000 .*ping -c 3 -M do -s 8972 192.0.2.101`},
		"jumbo, inbound":  {9000, 0, 8950, `did not finish the TLS handshake.*MTU of 9000 .*ping -c 3 -M do -s 8972 192.0.2.102`},
	} {
		t.Run(name, func(t *testing.T) {
			hosts, wires := wiredLab(t, test.mtu, 1)
			joiner, token := hosts[1], hosts[0].token("node2")
			wires[1].maxOut.Store(test.maxOut)
			wires[1].maxIn.Store(test.maxIn)
			t.Log(joiner.joinFails(token, joiner.address, "(?s)"+test.says))
			// The client searches for a member first. This request leaves the search to the daemon.
			t.Log(joiner.sh(fmt.Sprintf(`! incus query --wait -X PUT /1.0/cluster 2>&1 `+
				`-d '{"enabled": true, "server_name": "node2", "server_address": "192.0.2.102:8443", "cluster_token": %q}'`, token), "MTU of"))
			wires[1].maxOut.Store(0)
			wires[1].maxIn.Store(0)
			joiner.sh(joinScript(token, joiner.address, ""), "")
		})
	}
}

// Another member passes the preflight. With jumbo frames the leader's handshake and heartbeats pass too, and only the state stalls.
//
//test:long
func TestJoinRecognizesThatOnlyTheLeadersLargePacketsAreDropped(t *testing.T) {
	for mtu, limit := range map[int]int64{1500: 1400, 9000: 8950} {
		t.Run(fmt.Sprint(mtu), func(t *testing.T) {
			hosts, wires := wiredLab(t, mtu, 2)
			hosts[0].sh(`incus config set user.large="$(head -c 60000 /dev/zero | tr '\0' x)"`, "")
			joiner, token := hosts[2], hosts[0].token("node3")
			wires[2].limitedTo.Store(new(netip.MustParseAddr(hosts[0].address)))
			wires[2].maxIn.Store(limit)
			wires[0].delay.Store(int64(30 * time.Millisecond)) // so that node2 answers first
			t.Log(joiner.joinFails(token, joiner.address, fmt.Sprintf(`(?s)leader node1.*MTU of %d .*ping -c 3 -M do -s %d`, mtu, mtu-28)))
		})
	}
}

//test:long
func TestDoctorFindsNoErrorOnSlowLinks(t *testing.T) {
	servers.Need(t, "dnsmasq", "nft")
	for roundTrip, env := range map[time.Duration][]string{
		300 * time.Millisecond: nil,
		600 * time.Millisecond: {"INCUS_ELECTION_TIMEOUT=2000"},
	} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			hosts, wires := wiredLab(t, 1500, 3, env...)
			hosts[0].must(os.Chmod(hosts[0].dir, 0o711)) // dnsmasq drops its privileges
			hosts[0].sh(createClearOverlay, "")
			hosts[0].awaitTunnels(3, 1450)
			for _, w := range wires {
				w.delay.Store(int64(roundTrip / 4)) // a round trip passes two wires twice
			}
			for _, h := range hosts {
				h.await("incus config set user.x="+h.name+" && echo written", "written$")
			}
			for _, h := range hosts {
				began := time.Now()
				h.sh(doctorErrors, "^$")
				t.Log(h.name, time.Since(began))
				h.incus("admin", "waitready", "-t", "30")
				h.sh("incus query /1.0/metrics", "(?m)^incus_cluster_writable 1$")
			}
		})
	}
}

// The backlog fills the link's queue for much longer than an election timeout, and the heartbeats wait behind it.
//
//test:long
func TestQuorumFormsWithALaggingVoterBehindANarrowLink(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	leader, other, lagging := l.host("node1", "192.0.2.101"), l.host("node2", "192.0.2.102"), l.host("node3", "192.0.2.103")
	leader.sh("incus config set core.https_address=192.0.2.101; incus cluster enable node1", "")
	for _, h := range []*host{other, lagging} {
		h.sh(joinScript(leader.token(h.name), h.address, ""), "")
	}
	leader.awaitVoters()
	lagging.kill()
	leader.sh(`for n in $(seq 12); do
		incus profile create p$n; incus profile set p$n user.a=$(head -c 45000 /dev/urandom | base64 -w0)
	done`, "")
	other.kill()

	hub := l.at(l.hub)
	port, err := hub.LinkByName("to-node3")
	l.must(err)
	const rate, burst = 62_500, 10 << 10 // bytes; the queue holds 300 ms
	l.must(hub.QdiscAdd(&netlink.Tbf{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: port.Attrs().Index, Parent: netlink.HANDLE_ROOT},
		Rate:       rate, Limit: burst + rate*3/10, Buffer: netlink.Xmittime(rate, burst),
	}))
	lagging.spawn()
	leader.await("incus config set user.x=1 && echo written", "written")
}
