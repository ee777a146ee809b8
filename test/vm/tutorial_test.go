//go:build vm

package vm

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

var (
	// tutorialFile matches a block that the reader saves, and captures its content and its name.
	tutorialFile = regexp.MustCompile("```sh\n(# (\\S+)\n[^`]*)```")
	// tutorialCommand captures one of the five commands, with its continuation lines.
	tutorialCommand = regexp.MustCompile(`(?m)^server1# (incus (?:profile set|launch|backup repo) (?:.*\\\n)*.*)`)
)

// TestTutorial is the test TestManualTutorial of test/hosts under systemd, on ZFS and with the kernel's WireGuard. A witness on
// server1 is the third member, so only server2 can reboot and lose its power.
func TestTutorial(t *testing.T) {
	const (
		site      = "curl -s -m 20 http://192.0.2.50/"
		protected = "^app,PROTECTED\ndb,PROTECTED$"
		replicas  = "incus replica list -f csv -c nf"
	)
	one, two := newGuest(t, "server1"), newGuest(t, "server2")
	for _, g := range []*guest{one, two} {
		g.sh("modprobe -a nft_chain_nat nft_masq") // see TestSmoke
	}
	one.bootstrap()
	two.answer("yes", "", "yes", "yes", one.sh("incus cluster add -q server2"), "yes")
	addCloudWitness(one, two)
	one.awaitKernelMesh("UP UP UP")
	boot := func() {
		two.control("up")
		two.sh(routeToCloud)
	}

	commands := one.prepareTutorial()
	one.sh(strings.Join(commands[:3], "\n"))
	one.await(servers.SetTitle+" -m 20", servers.Title)
	one.sh(strings.Join(commands[3:], "\n"))
	one.says("incus list -f csv -c L | sort", "^server1\nserver2$")
	one.await(replicas, protected)

	// An emulated round can take longer than the default interval, and then leaves no CPU time for anything else.
	one.sh("incus profile set default replication.interval=10m")

	t.Log("a reboot by a rollout")
	// The plan is refused if a busy guest answers late. The rollout outlives its command.
	one.sh("systemd-run --collect --unit rollout -p Restart=on-failure -p RestartSec=10 -E HOME incus cluster reboot server2 --force --settle 2s")
	one.await("incus cluster rollout show", "Status: running")
	one.sh("systemctl stop rollout")
	two.await("true", "is not running; see scripts/vm up") // QEMU is told not to restart the guest
	one.await(site, servers.Title)
	boot()
	one.says("incus cluster rollout wait", "Rebooted 1 member$")
	one.await(site, servers.Title)

	t.Log("a power cut")
	one.says("incus list -f csv -c L | sort", "^server1\nserver2$")
	one.await(replicas, protected)
	two.control("cut")
	one.await(site, servers.Title)
	boot()
	one.await(replicas, protected)
	one.sh("incus replica diverged discard --yes " + one.await("incus replica diverged list -f csv -c nLa", `^(\w+),server2,YES$`))

	t.Log("a restore")
	one.sh("incus delete --force db; incus storage volume delete local db-data")
	one.await(site, "Database Error")
	one.sh("incus backup restore db")
	one.await(site, servers.Title)
}

// prepareTutorial gives the guest the files and the images of the tutorial and a backup server, and returns the five commands.
func (g *guest) prepareTutorial() (commands []string) {
	t := g.t
	t.Helper()
	text, err := os.ReadFile(sources + "/docs/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	page := strings.ReplaceAll(string(text), "https://backup.example.org", "http://192.0.2.101:8000")

	share(t, "restic-rest-server")
	t.Cleanup(func() { _, _ = g.try("systemctl stop backups") })
	g.sh("cp /share/restic-rest-server /srv/rest-server; systemd-run --collect --unit backups /srv/rest-server --listen :8000 --path /srv/backups --no-auth")
	g.await("ss -Hltn sport = 8000", "LISTEN")

	for _, image := range []servers.StandIn{servers.MariaDB, servers.WordPress} {
		alias := strings.ReplaceAll(image.Name, ":", "-")
		metadata, rootfs := servers.ServiceImage(t, alias, image.Port, "", image.Page, image.Volume)
		servers.Must(t, "", nil, "cp", metadata, shared(alias+".metadata.tar"))
		servers.Must(t, "", nil, "cp", rootfs, shared(alias+".rootfs.tar"))
		g.sh("incus image import /share/" + alias + ".{metadata,rootfs}.tar --alias " + alias)
		page = strings.ReplaceAll(page, image.Name, alias)
	}
	for _, file := range tutorialFile.FindAllStringSubmatch(page, -1) {
		g.sh("cat >" + file[2] + " <<'END'\n" + file[1] + "END")
	}
	for _, match := range tutorialCommand.FindAllStringSubmatch(page, -1) {
		commands = append(commands, match[1]+" </dev/null") // a launch reads YAML from an input that is no terminal
	}
	if len(commands) != 5 {
		t.Fatalf("the tutorial promises five commands, and has %q", commands)
	}
	return commands
}
