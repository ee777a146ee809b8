//go:build vm

package vm

import (
	"fmt"
	"strings"
	"testing"
)

// answer runs incus admin init with these answers, and with the defaults for all later questions.
func (g *guest) answer(answers ...string) string {
	g.t.Helper()
	return g.sh("incus admin init <<'END'\n" + strings.Join(answers, "\n") + strings.Repeat("\n", 20) + "END")
}

// bootstrap forms a cluster with the default answers, which choose ZFS and an overlay.
func (g *guest) bootstrap() {
	g.t.Helper()
	g.answer("yes", "", "no", "", "no")
	g.says("incus storage list -f csv; incus cluster list -c nu -f csv", `^local,zfs,.*CREATED\nserver1,https://192.0.2.101:8443$`)
	g.says("incus network get incusbr0 bridge.mode; incus config get cluster.mesh", "^overlay\ntrue$")
}

// booted waits until systemd has started all units of a container, and returns the container's IPv4 address.
func (g *guest) booted(name string) string {
	g.t.Helper()
	state := g.await("incus exec "+name+" -- sh -c 'until [ -e /run/systemd/private ]; do sleep 1; done; systemctl is-system-running --wait'",
		`^running$|^degraded$|not running`)
	if state != "running" {
		log, _ := g.try(fmt.Sprintf("incus console %[1]s --show-log | tail -n 30; incus exec %[1]s -- systemctl status --failed", name))
		g.t.Fatalf("%s is %s:\n%s", name, state, log)
	}
	return g.await("incus list -c 4 -f csv ^"+name+"$", `([\d.]+) \(eth0\)`)
}

// TestSmoke is the part of these tests that .ci/extended runs.
func TestSmoke(t *testing.T) {
	g := newGuest(t, "server1")
	g.serveImages()
	g.sh("modprobe -a nft_chain_nat nft_masq vxlan wireguard") // on a busy host, emulation unpacks them for longer than a call may take
	g.bootstrap()
	g.sh("incus launch images:debian/13 web -c limits.cpu=1 -c limits.memory=256MiB -c limits.processes=200")
	g.booted("web")
	g.says("cat /proc/$(incus list -c p -f csv)/attr/current", `^lxc-.*\((enforce|mixed)\)$`)
	g.says("incus config set web limits.memory=512MiB; cat /sys/fs/cgroup/lxc.payload.*/{memory.max,pids.max,cpuset.cpus}", "^536870912\n200\n0$")
	g.await("incus query /1.0/instances/web/history?period=hour", `(?s)"cpu": \[[^]]*[1-9].*"memory": \[[^]]*[1-9]`)
}

func TestTwoServers(t *testing.T) {
	first, second := newGuest(t, "server1"), newGuest(t, "server2")
	first.serveImages()
	second.serveImages()
	first.bootstrap()
	second.answer("yes", "", "yes", "yes", first.sh("incus cluster add -q server2"), "yes")
	first.says("incus cluster list -c ns -f csv", "^server1,ONLINE\nserver2,ONLINE$")
	first.sh("incus launch images:debian/12 web1")
	first.sh("incus launch images:debian/13 web2")
	first.says("incus list -c L -f csv | sort", "^server1\nserver2$") // the first placement is a random choice
	check := func() {
		t.Helper()
		for _, c := range []struct{ member, host, other string }{{"server1", "192.0.2.101", "server2"}, {"server2", "192.0.2.102", "server1"}} {
			name := first.await("incus list -c nLs -f csv", `(?m)^(web\d),`+c.member+",RUNNING$")
			address := first.booted(name)
			// These are repeated, because a TLS handshake between two busy emulated servers can time out.
			first.await(fmt.Sprintf("incus exec %[1]s -- getent ahostsv4 %[1]s.incus", name), "^"+address+" ")
			// The other server's name resolves through the bridge, and it sees the address of the container's host.
			first.await(fmt.Sprintf("incus exec %s -- busybox wget -qO- http://%s.test:8080/client", name, c.other), "^"+c.host+"$")
		}
	}
	check()
	first.says("incus warning list -f csv | grep -vi slow || true", "^$") // emulated servers are slow
	for _, g := range []*guest{second, first} {
		g.reboot()
		g.serveImages()
	}
	check()
}
