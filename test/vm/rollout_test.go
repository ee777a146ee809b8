//go:build vm

package vm

import (
	"testing"

	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

// TestRolloutsWithTheDefaultHooks lets a cluster of one member install a package with apt-get, and reboot with systemctl.
func TestRolloutsWithTheDefaultHooks(t *testing.T) {
	const (
		version = "99.0.0"
		options = " --allow-outage --force --settle 2s"
		pid     = "incus info c | grep '^PID: '"
		bootID  = "cat /proc/sys/kernel/random/boot_id"
	)
	g := newServer(t, "btrfs") // on a loop device
	defer g.try("rm -rf /etc/incusd/hooks")
	newer, err := hookenv.Package(t.TempDir(), shared("../bin"), version)
	if err != nil {
		t.Fatal(err)
	}
	servers.Must(t, "", nil, "cp", newer, shared("newer.deb"))
	g.sh(`incus config set core.https_address=192.0.2.101:8443; incus cluster enable server1
		incus launch tiny c; echo kept | incus file push - c/root/marker`)
	g.says("losetup --list --output BACK-FILE", "/var/lib/incus/disks/default.img")

	g.run("upgrade", func(g *guest) {
		before := g.sh(pid)
		g.says("incus cluster upgrade /share/newer.deb"+options, "Installed version "+version+" on 1 member$")
		g.says("incus cluster rollout show", `(?s)Status: finished.*hook upgrade: exit status 0\n.*Setting up incusd \(`+version)
		g.says("dpkg-query --show --showformat '${Version} ${Status}' incusd", "^"+version+" install ok installed$")
		g.says("incus version", "Server build: "+version)
		g.says(pid, "^"+before+"$")
		g.await("ls /var/lib/incus/rollout/packages | wc -l", "^0$")
	})

	g.run("reboot", func(g *guest) {
		g.sh(`install -D -m 755 /dev/stdin /etc/incusd/hooks/before-reboot <<<$'#!/bin/sh\ncat /proc/self/cgroup'`)
		g.says("incus cluster reboot --if-needed"+options, "No member needs this reboot")
		g.fails("touch /run/reboot-required; incus cluster reboot --if-needed --force", "--allow-outage")
		before := g.sh(bootID)
		// The reboot ends the command, and QEMU, which is told not to restart the guest.
		output, _ := g.try("incus cluster reboot --if-needed" + options)
		g.t.Log(output)
		g.await("true", "is not running; see scripts/vm up")
		g.control("up")
		g.says("incus admin waitready; incus cluster rollout wait", "Rebooted 1 member$")
		shown := `(?s)hook before-reboot: exit status 0\n +0::/system.slice/incusd-before-reboot-.*hook reboot: `
		g.says("incus cluster rollout show", shown)
		g.t.Log(g.sh("incus cluster rollout show"))
		if g.sh(bootID) == before {
			g.t.Error("the boot ID has not changed")
		}
		g.says("incus cluster list -f csv -c s; incus exec c -- cat /root/marker", "^ONLINE\nkept$")
	})
}
