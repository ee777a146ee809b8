package install

import (
	"fmt"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// processes counts those of the containers on a machine.
const processes = `ls -l /proc/[0-9]*/exe 2>/dev/null | grep -c busybox || true`

//test:long
func TestPackageFromInstallationToPurge(t *testing.T) {
	host := newHost(t)
	all := []*machine{newMachine(host, "bookworm", "m1"), newMachine(host, "trixie", "m2"), newMachine(host, "bookworm", "m3")}
	all[0].says("systemctl is-system-running", "^running$")
	leaveIncusAlone(all[2])
	for _, m := range all {
		m.install("1.0.0")
	}
	for _, m := range all[:2] {
		checkFiles(m)
	}
	form(all)
	upgrade(t, all)
	supervise(all[1])
	for _, m := range all[:2] {
		removeAndReturn(m)
	}
	keepWhatIsInUse(all[2])
	for _, m := range all[:2] {
		purge(m)
	}
}

// leaveIncusAlone installs and purges the package where Incus is, and where its data are.
func leaveIncusAlone(m *machine) {
	m.sh(`mkdir -p other/DEBIAN /var/lib/incus/{database,virtual-machines}
		printf 'SQLite format 3\0 and its tables' >/var/lib/incus/database/local.db
		printf 'Package: incus-base\nVersion: 7.3\nArchitecture: all\nMaintainer: none\nDescription: stands for Incus\n' >other/DEBIAN/control
		dpkg-deb --build other; dpkg --install other.deb`)
	const look = `find /var/lib/incus -printf '%p %m %u %g %s %C@\n'`
	before := m.sh(look)
	m.says("! dpkg --install /share/incusd_1.0.0_*.deb", "incusd conflicts with incus-base")
	m.sh("dpkg --remove incus-base")
	if said := m.install("1.0.0"); !strings.Contains(said, "contains Incus's data") {
		m.t.Errorf("the installation says: %s", said)
	}
	m.sh("systemd-tmpfiles --create incusd.conf; ! systemctl start incus") // as at a boot
	m.says("dpkg --purge incusd", "/var/lib/incus is kept")
	if after := m.sh(look); after != before {
		m.t.Errorf("the data of Incus were\n%s\nand are\n%s", before, after)
	}
	m.sh("rm -r /var/lib/incus")
}

func checkFiles(m *machine) {
	m.says("dpkg --verify incusd; systemd-analyze verify incus.service incus.socket; systemd-sysusers incusd.conf; systemd-tmpfiles --create incusd.conf", "^$")
	m.says(`find $(dpkg --listfiles incusd) -maxdepth 0 ! \( -user root -group root \( -type d -perm 755 -o -perm 644 \) \) -printf '%p %u %m\n' | grep -v '^/\. ' | LC_ALL=C sort`,
		"^/usr/bin/incus root 755\n/usr/bin/incusd root 755\n/usr/lib/incusd/update-packages root 755$")
	m.says("systemctl show incus -p After", "blk-availability.service")
	m.says("systemd-analyze cat-config sysctl.d | grep ^fs.inotify.max_user_instances | tail -1", "= 1048576$")
	m.says(`perl -e 'do "/etc/needrestart/conf.d/incusd.conf" or die; $rc = $nrconf{override_rc};
		for $unit (@ARGV) { print "$unit=$rc->{$_};" for grep { $unit =~ $_ } keys %$rc }' incus.service incusd-upgrade-r-1.service ssh.service`,
		"^incus.service=0;incusd-upgrade-r-1.service=0;$")
	m.says("cd /var/lib/incus; stat -c '%U:%G %a' . unix.socket server.key database",
		"^root:root 711\nroot:incus-admin 660\nroot:root 600\nroot:root 700$")
	m.says("systemctl is-enabled incus incus.socket; systemctl is-active incus", "^enabled\nenabled\nactive$")
	m.says("incusd --version; incus version", `(?s)^7.3\nBuild: 1.0.0\n.*Server build: 1.0.0$`)
	m.says("man --warnings incus.cluster.log | cat", "^INCUS(?s).*--follow")
	m.says(". /usr/share/bash-completion/completions/incus; complete -p incus; ls /usr/share/incusd", "incus\nalerts.yml\ndashboard.json$")
	m.sh("useradd -m -G incus-admin operator1; runuser -u operator1 -- incus config set user.a=1; ! runuser -u nobody -- incus list")
	m.says("incus cluster log", `success  operator1@\S+  update server keys=user.a`)
}

// form creates a cluster with a container on each member. Within a container, only privileged ones can be started.
func form(all []*machine) {
	first := all[0]
	first.sh("incus admin init --auto --network-address " + first.address + "; incus cluster enable m1; incus image import /share/image.tar --alias tiny")
	for _, m := range all[1:] {
		m.sh(fmt.Sprintf("echo 'cluster: {enabled: true, server_address: %s, cluster_token: %s}' | incus admin init --preseed",
			m.address, first.sh("incus cluster add -q "+m.name)))
	}
	for _, m := range all {
		first.sh("incus launch tiny on-" + m.name + " -c security.privileged=true --target " + m.name)
	}
	first.await("incus cluster list -c r -f csv | grep -c 'database\"*$'", "^3$")
}

// upgrade follows docs/how-to/upgrade.md under writes. The last member is switched off meanwhile, and comes back as it was.
func upgrade(t *testing.T, all []*machine) {
	first, away := all[0], all[2]
	w := servers.Write(t, first.incus, all[1].incus)
	step := func(m *machine) {
		before := m.container()
		m.install("1.0.1")
		m.sh("incus admin waitready")
		w.GoesOn()
		if after := m.container(); after != before {
			t.Errorf("the container of %s was process %s, and is %s", m.name, before, after)
		}
	}
	away.host.Incus("stop", away.name)
	step(first)
	step(all[1])
	away.host.Incus("start", away.name)
	away.booted()
	first.await("incus cluster list -c nsv -f csv; incus list -c s -f csv",
		"^m1,ONLINE,1.0.1\nm2,ONLINE,1.0.1\nm3,ONLINE,1.0.0(\nRUNNING){3}$")
	first.await("incus cluster doctor", "different versions: 1.0.0 on m3; 1.0.1 on m1 and m2")
	step(away)
	w.End()
	first.await("incus cluster list -c sv -f csv | uniq", "^ONLINE,1.0.1$")
	first.await("journalctl -u incus", "msg=starting version=1.0.1")
	for _, m := range all {
		servers.Eventually(t, m.name+" has the last write", func() error { return w.Last(m.incus) })
	}
}

// supervise tries what the units promise.
func supervise(m *machine) {
	const show = "systemctl show incus --value -p "
	before := m.container()
	m.sh(`mkdir /run/systemd/system/incus.service.d; printf '[Service]\nWatchdogSec=8s\nRestartSec=0\n' >/run/systemd/system/incus.service.d/sooner.conf
		systemctl daemon-reload; systemctl stop incus.service`)
	m.says("incus admin waitready; systemctl is-active incus", "^active$") // by the socket
	m.await("echo $(($("+show+"WatchdogTimestampMonotonic) - $("+show+"ActiveEnterTimestampMonotonic) > 3000000))", "^1$")
	for n, signal := range []string{"STOP", "KILL"} {
		m.sh("kill -" + signal + " $(" + show + "MainPID)")
		m.await(show+"NRestarts; systemctl is-active incus", fmt.Sprintf("^%d\nactive$", n+1))
	}
	m.sh("rm -r /run/systemd/system/incus.service.d; systemctl daemon-reload; incus admin waitready")
	if after := m.container(); after != before {
		m.t.Errorf("the container was process %s, and is %s", before, after)
	}
	m.sh("incus admin shutdown")
	m.await("systemctl is-active incus; :", "^inactive$")
	m.says(processes, "^0$")
	m.await("incus list -c s -f csv | uniq", "^RUNNING$")
}

func removeAndReturn(m *machine) {
	m.says("dpkg --remove incusd", "(?s)containers are stopped.*/var/lib/incus are kept")
	m.says(processes, "^0$")
	m.install("1.0.1")
	m.await("incus list -c s -f csv | uniq", "^RUNNING$")
}

// keepWhatIsInUse purges the package while a container runs whose daemon cannot be started.
func keepWhatIsInUse(m *machine) {
	m.says("systemctl stop incus.socket incus; systemctl mask incus; dpkg --purge incusd; ls /var/lib/incus",
		"(?s)a container still uses it.*server.key")
}

// purge purges the package, recovers the container with a new installation, and purges the package again without it.
func purge(m *machine) {
	m.sh(`mkdir /srv/disk "/var/lib/incus/my disk"; touch /srv/disk/photo; mount --bind /srv/disk "/var/lib/incus/my disk"`)
	m.says("dpkg --purge incusd", "(?s)are kept:.*/var/lib/incus/storage-pools/default.*incus admin recover --pool default,dir")
	m.sh("rm -rf /var/lib/incus/images")
	m.install("1.0.1")
	m.says("incus admin recover --yes --pool default,dir >/dev/null; incus list -c n -f csv", "^on-"+m.name+"$")
	m.sh("incus delete --force on-" + m.name + "; dpkg --purge incusd")
	m.says("ls /srv/disk; find /etc /usr /var/lib -name '*incus*'; "+processes, "^photo\n0$")
}
