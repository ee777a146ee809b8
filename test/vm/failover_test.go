//go:build vm

package vm

import (
	"testing"
	"time"
)

// observer counts on server1 the pings of a container on server2, which arrive through its NAT, and separately those that
// arrive after the first ping of a container on server1.
const observer = `nft delete table ip observer 2>/dev/null || true; nft -f - <<EOF
table ip observer {
	set local { type ipv4_addr; flags dynamic; }
	counter remote {}
	counter twice {}
	chain input {
		type filter hook input priority -10
		iifname incusbr0 icmp type echo-request add @local { ip daddr }
		ip saddr 192.0.2.102 icmp type echo-request counter name remote
		ip saddr 192.0.2.102 icmp type echo-request ip daddr @local counter name twice
	}
}
EOF`

// partition keeps the members from talking to each other, and leaves the containers' traffic alone.
const partition = `nft -f - <<EOF
table ip partition {
	chain input { type filter hook input priority 0; ip saddr 192.0.2.101 ip protocol tcp drop; }
	chain output { type filter hook output priority 0; ip daddr 192.0.2.101 ip protocol tcp drop; }
}
EOF`

// addWitness gives a pair the third vote that a failover needs, as a second daemon on the guest one.
func addWitness(one, two *guest) {
	const witness, emulated = "INCUS_DIR=/srv/witness", "INCUS_ELECTION_TIMEOUT=2000"
	for _, g := range []*guest{two, one} {
		g.sh("echo " + emulated + " >/etc/default/incusd; systemctl restart incus; incus admin waitready")
	}
	one.sh("systemd-run --collect --unit witness --service-type notify -E " + witness + " -E " + emulated + " incusd")
	one.t.Cleanup(func() { one.sh("systemctl stop witness") })
	one.sh("export " + witness + "; " + joinScript("192.0.2.101:8444", one.sh("incus cluster add -q tiebreaker --witness")))
}

// TestFailover protects the container db on ZFS, and the container thin and its custom volume on thin LVM. Their owner is
// server2; server1 has their replicas, and a witness as a second daemon.
func TestFailover(t *testing.T) {
	one, two := newPair(t, "zfs", "incus storage create thin lvm size=2GiB volume.size=64MiB")
	addWitness(one, two)
	one.sh(observer)
	one.sh(`incus launch tiny plain --target server2; incus create tiny db --target server2 -c boot.host_shutdown_timeout=5
		(incus file pull db/etc/inittab -; echo '::respawn:/bin/busybox ping 192.0.2.101') >inittab; incus file push inittab db/etc/
		incus start db; incus config set db replication.interval=1m replication.failover=auto`)
	one.sh(`incus storage volume create thin data size=32MiB --target server2
		incus launch tiny thin -s thin --target server2 -c boot.host_shutdown_timeout=5; incus storage volume attach thin data thin /srv
		incus config set thin replication.interval=1m replication.failover=auto`)
	// roles prints one line if both containers have the same owner, holder and state of failover.
	const roles, plainPID = "incus replica list -f csv -c ohf | sort -u", "incus list plain -f csv -c p"
	protect := func(g *guest, text string) {
		g.await(roles, "^server2,server1,PROTECTED$")
		g.sh("incus exec db -- sh -c 'echo " + text + " >/marker'; incus replica sync -q db")
		g.sh("incus exec thin -- sh -c 'echo " + text + " >/marker; echo " + text + " >/srv/marker'; incus replica sync -q thin")
	}
	requireAudible := func(g *guest) {
		g.sh("nft reset counter ip observer remote")
		g.await("nft list counter ip observer remote", "packets [1-9]")
	}
	// outlast waits longer than a takeover needs, and requires that there was none.
	outlast := func(g *guest) {
		time.Sleep(35 * time.Second)
		requireAudible(g)
		g.says(roles+"; nft list set ip observer local | grep -c elements || true", `^(server2,server1,.*\n)+0$`)
	}
	requireTakeover := func(g *guest, text string) {
		g.await("nft list set ip observer local", "elements")
		g.await("incus exec db -- cat /marker", "^"+text+"$")
		g.await("incus exec thin -- cat /marker /srv/marker | xargs", "^"+text+" "+text+"$")
	}
	requireReturn := func(g *guest) {
		g.await(roles, "^server1,server2,PROTECTED$")
		g.says("nft list counter ip observer twice", "packets 0 ")
	}
	protect(one, "first")
	// A list omits the PIDs while their member is too busy to answer.
	pids := one.await("incus list -f csv -c np", `^db,\d+\nplain,\d+\nthin,\d+$`)
	step := func(name string, test func(g *guest)) {
		if one.run(name, test); t.Failed() {
			t.FailNow() // each step begins where the previous one has ended
		}
	}

	step("the guard outlives the service", func(g *guest) {
		two.on(g).sh("systemctl stop incus.socket incus")
		outlast(g)
		two.on(g).sh("systemctl start incus; systemctl kill --kill-whom=main --signal=KILL incus; dpkg --install /share/incusd.deb; incus admin waitready")
		outlast(g)
		two.on(g).says("pgrep -cf '^incusd failover-guard'", "^1$")
		g.await("incus list -f csv -c np", "^"+pids+"$")
	})
	step("clock steps", func(g *guest) {
		for _, steps := range [][2]string{{"+", "-"}, {"-", "+"}} {
			g.sh("date -s '" + steps[0] + "10 minutes'")
			two.on(g).sh("date -s '" + steps[1] + "10 minutes'")
			outlast(g)
		}
	})
	step("a hung and partitioned owner whose clock steps back", func(g *guest) {
		two, plain := two.on(g), g.await(plainPID, `^\d+$`)
		protect(g, "second")
		const signal = "pkill -f '^(/usr/bin/)?incusd (--group|failover-guard)' "
		two.sh(signal + "-STOP; date -s '-1 hour'; " + partition)
		requireTakeover(g, "second")
		two.sh(signal + "-CONT; date -s '+1 hour'; nft delete table ip partition")
		requireReturn(g)
		g.await(plainPID, "^"+plain+"$")
	})
	step("a power cut", func(g *guest) {
		g.sh("incus replica promote -q db; incus replica promote -q thin; " + observer)
		protect(g, "third")
		requireAudible(g)
		two.on(g).control("cut")
		requireTakeover(g, "third")
		two.on(g).control("up")
		requireReturn(g)
		g.await("incus list -f csv -c nsL | xargs", "^db,RUNNING,server1 plain,RUNNING,server2 thin,RUNNING,server1$")
	})
}
