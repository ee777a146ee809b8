package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/config/application"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

//test:long
func TestFormat4IsUpgradedAndDowngraded(t *testing.T) {
	t.Parallel()
	released := releases.Build(t, releases.V040)
	t.Run("a cluster with applications", func(t *testing.T) { upgradeApplications(t, released) })
	t.Run("a server that then joins", func(t *testing.T) { joinWithData(t, released) })
	t.Run("a host that shuts down meanwhile", func(t *testing.T) { shutDownMeanwhile(t, released) })
	t.Run("a server alone", func(t *testing.T) { downgradeAlone(t, released, refusalOf040) })
}

// upgradeApplications takes a cluster of 0.4.0 to the present build and back, and checks its services in each state.
func upgradeApplications(t *testing.T, released string) {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "nft", "restic")
	if !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	members := servers.New(t, released, 3)
	first := members[0]
	s := deployServices(members)
	s.check()
	releasedBackups := s.backUp("released")
	before := content(t, first)
	guide := newDowngrade(members, refusalOf040)
	guide.backUp()

	// A member that waits for the others leaves its containers alone, and can return to the old build.
	first.Stop(syscall.SIGTERM)
	spawn(first, binaries.Dir)
	awaitRefusal(first, advice, "list")
	s.awaitPort("8080", true)
	s.requireFiltered()
	first.Restart(released)
	s.check()

	stopAll(members, syscall.SIGTERM)
	startAll(members, binaries.Dir)
	for _, m := range members {
		awaitNewestFormat(m)
		servers.Eventually(t, m.Name+" has everything", func() error { return same(before, m) })
	}
	upgradedBackups := s.backUp("upgraded")
	s.checkCopy(first, "web2", releasedBackups, "released")
	s.incus("backup restore --yes web1 " + releasedBackups["web1"])
	s.expect("exec web1 -- cat /data", "released")
	s.track("web1")                                   // the restore has restarted it
	s.expect("exec web1 -- test -c /proc/2/fd/1", "") // the program still has its terminal, below the minimal init
	s.check()

	// The downgrade loses the later configuration, but no container and no file.
	s.incus("profile create later")
	first.Launch("app", "later", "--target", "m3")
	s.track("later")
	s.expect("exec later -- test -p /proc/1/fd/1", "")
	guide.run(released, s.requireFiltered)
	for _, m := range members {
		servers.Await(t, `^4$`, func() string { return storeFormat(m) })
		servers.Eventually(t, m.Name+" has the former configuration", func() error { return same(before, m) })
	}
	s.expect("cluster list -c ns -f csv", "m1,ONLINE\nm2,ONLINE\nm3,ONLINE")
	s.expect("exec web2 -- cat /data", "upgraded")
	s.check()
	s.backUp("downgraded")
	s.checkCopy(first, "web2", upgradedBackups, "upgraded")
}

// downgradeAlone follows the downgrade on a server that is no cluster. The present build then restores the same backup.
func downgradeAlone(t *testing.T, released, refusal string) {
	all := servers.New(t, released, 2)
	s, spare := all[0], all[1]
	s.Start()
	s.Incus("storage", "create", "local", "dir")
	s.Incus("storage", "volume", "create", "local", "photos")
	s.Incus("profile", "create", "web")
	before := content(t, s)
	guide := newDowngrade(all[:1], refusal)
	guide.backUp()
	s.Restart(binaries.Dir)
	awaitNewestFormat(s)
	s.Incus("profile", "delete", "web")

	guide.run(released, func() {})
	if err := same(before, s); err != nil {
		t.Error(err)
	}

	s.Stop(syscall.SIGTERM)
	spare.Bin = binaries.Dir
	spare.Start()
	spare.Incus("admin", "cluster", "restore", guide.backupFile(), "--yes", "--pool", "local=dir")
	awaitNewestFormat(spare)
	spare.Incus("profile", "show", "web")
}

// serviceProgram answers on two ports, of which the ACL admits only 8080.
const serviceProgram = "for port in 8080 8081; do nc -ll -p $port -e /bin/sh -c 'echo served' & done; wait"

// services are the application containers web1 on m1 and web2 on m2. Each has an ACL, a health check and backups, and is
// the client of the other one.
type services struct {
	t         *testing.T
	members   []*servers.Server
	pids      map[string]string // of the init processes, by instance
	addresses map[string]string // by instance
}

// clientOf maps each service to its client.
var clientOf = map[string]string{"web1": "web2", "web2": "web1"}

func deployServices(members []*servers.Server) *services {
	first := members[0]
	s := &services{t: first.T, members: members, pids: map[string]string{}, addresses: map[string]string{}}
	metadata, rootfs := servers.ApplicationImage(s.t, application.Config{Args: []string{"sh", "-c", serviceProgram}}, "")
	servers.Form(members[:1])
	for _, line := range []string{
		"storage create local dir", "network create ov4 bridge.mode=overlay ipv4.address=10.7.0.1/24 ipv6.address=none",
		"network address-set create clients 10.7.0.0/24", "network acl create web", "network acl rule add web egress action=allow",
		"network acl rule add web ingress action=allow protocol=tcp destination_port=8080 source=$clients",
		"profile device add default root disk path=/ pool=local", "profile device add default eth0 nic network=ov4 security.acls=web",
		"image import --alias app " + metadata + " " + rootfs,
	} {
		s.incus(line)
	}
	for _, m := range members[1:] {
		m.Start()
		m.Join(s.incus("cluster add -q " + m.Name))
	}
	s.incus("backup repo add offsite " + first.Dir + ".backups --kit " + first.Dir + ".kit")
	s.incus("backup repo confirm offsite")
	first.Incus("profile", "set", "default", "backups.repository=offsite",
		"healthcheck.command=test ! -e /sick", "healthcheck.interval=1s", "healthcheck.retries=1")
	for name, owner := range map[string]string{"web1": "m1", "web2": "m2"} {
		first.Launch("app", name, "--target", owner)
		s.addresses[name] = servers.Await(s.t, `10\.7\.0\.\d+`, func() string { return s.incus("list -c 4 -f csv " + name) })
		s.track(name)
	}
	return s
}

// track records the init process of a container, which must keep running from then on. A failed downgrade would leave
// a container that no daemon knows, so the process is killed in that case.
func (s *services) track(name string) {
	s.t.Helper()
	s.pids[name] = s.incus("list -c p -f csv ^" + name + "$")
	pid, err := strconv.Atoi(s.pids[name])
	if err != nil {
		s.t.Fatalf("%s does not run: %v", name, err)
	}
	process, _ := os.FindProcess(pid) // it never fails on Linux, and holds a pidfd
	s.t.Cleanup(func() {
		if s.t.Failed() {
			_ = process.Kill() // it may have exited
		}
	})
}

func (s *services) incus(line string) string {
	s.t.Helper()
	return s.members[0].Incus(strings.Fields(line)...)
}

func (s *services) expect(line, want string) {
	s.t.Helper()
	if got := s.incus(line); got != want {
		s.t.Errorf("%s: got %q, want %q", line, got, want)
	}
}

// check requires that the ACL and the health checks follow changes, and that the containers have kept their processes.
func (s *services) check() {
	s.t.Helper()
	const rule = " web ingress action=allow protocol=tcp destination_port=8081"
	s.awaitPort("8080", true)
	s.requireFiltered()
	s.incus("network acl rule add" + rule)
	s.awaitPort("8081", true)
	s.members[1].Incus(strings.Fields("network acl rule remove" + rule)...)
	s.awaitPort("8081", false)

	for _, step := range []struct{ script, want string }{{": >/sick", "unhealthy"}, {"rm /sick", "healthy"}} {
		for name := range clientOf {
			s.members[0].Incus("exec", name, "--", "sh", "-c", step.script)
		}
		for name := range clientOf {
			s.awaitHealth(name, step.want)
		}
	}
	for name, pid := range s.pids {
		s.expect("list -c p -f csv ^"+name+"$", pid)
	}
}

// requireFiltered requires that the ACL's closed port stays closed. It needs no daemon.
func (s *services) requireFiltered() {
	s.t.Helper()
	if err := s.probe("8081", false); err != nil {
		s.t.Error(err)
	}
}

func (s *services) awaitPort(port string, open bool) {
	s.t.Helper()
	servers.Eventually(s.t, "the ACL is enforced", func() error { return s.probe(port, open) })
}

// probe fails unless a port of both services is open to their clients, or closed.
func (s *services) probe(port string, open bool) error {
	for name, client := range clientOf {
		reply := servers.Must(s.t, "", nil, "nsenter", "--net", "--target", s.pids[client],
			"sh", "-c", `busybox nc -w 1 "$0" "$1" 2>&1 || true`, s.addresses[name], port)
		if (reply == "served") != open {
			return fmt.Errorf("port %s of %s should be open: %t, and replies %q", port, name, open, reply)
		}
	}
	return nil
}

func (s *services) awaitHealth(name, status string) {
	s.t.Helper()
	servers.Await(s.t, "(?i)^"+status+"$", func() string { return s.incus("list -c H -f csv ^" + name + "$") })
}

// backUp writes data to the file /data of both services, backs them up, and returns the IDs of the backups by instance.
func (s *services) backUp(data string) map[string]string {
	s.t.Helper()
	ids := map[string]string{}
	for name := range clientOf {
		s.members[0].Incus("exec", name, "--", "sh", "-c", "echo "+data+" >/data")
		s.incus("backup create " + name)
		ids[name] = servers.Await(s.t, `\w+$`, func() string { return s.incus("backup list -c i -f csv " + name) })
	}
	return ids
}

// checkCopy restores a backup of a service as a copy on target, and requires its data.
func (s *services) checkCopy(target *servers.Server, name string, ids map[string]string, data string) {
	s.t.Helper()
	target.Incus("backup", "restore", name, ids[name], "--as", "copy", "--target", target.Name)
	s.expect("file pull copy/data -", data)
	s.incus("delete copy")
}

// joinWithData upgrades a standalone server of 0.4.0 under its running container, and joins a cluster with it.
func joinWithData(t *testing.T, released string) {
	servers.NeedContainers(t)
	all := servers.New(t, released, 2)
	member, s := all[0], all[1]
	for _, each := range all {
		each.Start()
		each.Preseed("config: {core.https_address: %q}\nstorage_pools: [{name: local, driver: dir}]", each.Address)
	}
	member.Incus("cluster", "enable", member.Name)
	s.Incus("storage", "volume", "create", "local", "data")
	s.Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	s.Launch("tiny", "web", "--storage", "local")
	s.Incus("storage", "volume", "attach", "local", "data", "web", "/data")
	s.Incus("exec", "web", "--", "sh", "-c", "echo kept >/data/marker")
	s.Incus("snapshot", "create", "web", "before")
	list := []string{"list", "-f", "csv", "-c", "npS"}
	before := s.Incus(list...)
	s.Restart(binaries.Dir)
	awaitNewestFormat(s)

	preseed := filepath.Join(t.TempDir(), "join.yaml")
	text := fmt.Sprintf("cluster: {enabled: true, server_address: %q, cluster_token: %q, keep_data: true}",
		s.Address, member.Incus("cluster", "add", "-q", s.Name))
	if err := os.WriteFile(preseed, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if output, err := s.Try(t.Context(), "admin", "init", "--preseed", preseed); !strings.Contains(fmt.Sprint(output, err), "can join only") {
		t.Fatalf("the join of a cluster of 0.4.0: %v\n%s", err, output)
	}
	member.Restart(binaries.Dir)
	awaitNewestFormat(member)
	s.Incus("admin", "init", "--preseed", preseed)
	if after, marker := member.Incus(list...), member.Incus("exec", "web", "--", "cat", "/data/marker"); after != before || marker != "kept" {
		t.Errorf("the list %q has become %q, and the volume has %q", before, after, marker)
	}
}

// shutDownMeanwhile requires that a member which waits for the others stops its container for a reboot, and starts it after the upgrade.
func shutDownMeanwhile(t *testing.T, released string) {
	servers.NeedContainers(t)
	members := servers.New(t, released, 2)
	first := members[0]
	servers.Form(members[:1])
	first.Incus("storage", "create", "local", "dir")
	first.Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	first.Launch("tiny", "web", "--storage", "local")
	members[1].Start()
	members[1].Join(first.Incus("cluster", "add", "-q", "m2"))
	pid := first.Incus("list", "-c", "p", "-f", "csv")
	stopAll(members, syscall.SIGTERM)

	spawn(first, binaries.Dir)
	awaitRefusal(first, "do not answer: m2", "list")
	if _, err := os.Stat("/proc/" + pid); err != nil {
		t.Fatalf("the container has not kept running: %v", err)
	}
	first.Incus("admin", "shutdown")
	first.Stop(0)
	if _, err := os.Stat("/proc/" + pid); err == nil {
		t.Error("the container runs after the shutdown")
	}
	startAll(members, binaries.Dir)
	servers.Await(t, "^RUNNING$", func() string { return first.Incus("list", "-c", "s", "-f", "csv") })
}
