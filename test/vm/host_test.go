//go:build vm

package vm

import "testing"

// TestBesideTheToolsOfTheHost lets systemd-networkd, needrestart and apt act on a cluster of one.
func TestBesideTheToolsOfTheHost(t *testing.T) {
	g := newGuest(t, "server1")
	g.sh("modprobe -a nft_chain_nat nft_masq vxlan wireguard") // see TestSmoke
	g.bootstrap()
	g.importTiny()
	g.sh("incus launch tiny c -c boot.host_shutdown_timeout=5 --publish 192.0.2.50:80:80 </dev/null")

	g.run("networkd", func(g *guest) {
		// The monitor shows that networkd has deleted the address. The periodic repair would take up to 30 seconds.
		for _, command := range []string{"systemctl restart systemd-networkd", "networkctl reconfigure lan"} {
			g.says(`ip -oneline monitor address >events & sleep 2; `+command+`
				timeout 60 sh -c 'until grep -q "^Deleted.* 192.0.2.50/" events; do sleep 0.2; done'; kill $!
				timeout 8 sh -c 'until ip address show to 192.0.2.50 | grep lan; do sleep 0.2; done'`, "192.0.2.50/32")
		}
	})

	g.run("needrestart", func(g *guest) {
		const daemon, dnsmasq = "systemctl show -P MainPID incus", "pgrep -f '^[^ ]*dnsmasq .*/var/lib/incus/'"
		before, server := g.sh(daemon), g.sh(dnsmasq)
		g.sh(`library=$(grep -om1 '/usr/.*libnettle.*' /proc/` + server + `/maps); cp -p $library $library.new; mv $library.new $library`)
		g.says("needrestart -l -r a 2>&1", `(?s)deferred.*systemctl restart incus\.service`)
		g.says(daemon, "^"+before+"$")
		g.sh("systemctl restart incus; incus admin waitready")
		g.await("[ $("+dnsmasq+") != "+server+" ] && echo replaced", "^replaced$")
		g.says("needrestart -b -l | grep incus || true", "^$")
	})

	g.run("lvm2 stops after the daemon", func(g *guest) {
		g.says("systemctl is-active blk-availability; systemctl show -P Before blk-availability", `(?s)^active\n.*incus\.service`)
	})

	g.run("a reboot waits for an inhibitor and for apt", func(g *guest) {
		defer g.try("dpkg --purge slow")
		g.sh(`mkdir -p slow/DEBIAN
			printf '%s\n' 'Package: slow' 'Version: 1' 'Architecture: all' 'Maintainer: tests' 'Description: waits' >slow/DEBIAN/control
			install /dev/stdin slow/DEBIAN/postinst <<<$'#!/bin/sh\nuntil [ -e /run/configured ]; do sleep 2; done'
			dpkg-deb --build slow /srv/slow.deb
			systemd-run --collect --unit inhibitor systemd-inhibit --what shutdown --who 'disc burner' sleep infinity`)
		g.await("systemd-inhibit --list", "disc burner")
		g.sh("systemd-run --collect --unit rollout -E HOME incus cluster reboot --allow-outage --force --settle 2s")
		g.await("incus cluster rollout show", `(?s)Status: running.*"disc burner" \(PID \d+\) inhibits the shutdown`)

		g.sh("systemd-run --collect --unit installation apt-get install --yes /srv/slow.deb")
		g.await("dpkg-query --show --showformat '${Status}' slow", "half-configured")
		g.sh("systemctl stop inhibitor")
		g.await("incus cluster rollout show", `(?s)Status: running.*"apt-get" \(PID \d+\) holds the lock of dpkg`)

		g.sh("touch /run/configured")
		g.await("true", "is not running; see scripts/vm up") // QEMU is told not to restart the guest
		g.control("up")
		g.says("incus admin waitready; incus cluster rollout wait", "Rebooted 1 member$")
		g.says("dpkg-query --show --showformat '${Status}' slow", "^install ok installed$")
		g.says("incus list -f csv -c s", "^RUNNING$")
	})
}
