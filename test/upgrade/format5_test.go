package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/hookenv"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

//test:long
func TestFormat5IsUpgradedByARollout(t *testing.T) {
	t.Parallel()
	released := releases.Build(t, releases.V050)
	t.Run("a cluster with a mesh", func(t *testing.T) { upgradeByRollout(t, released) })
	t.Run("a server alone", func(t *testing.T) { downgradeAlone(t, released, refusalOf050) })
}

// upgradeByRollout lets a cluster of 0.5.0 upgrade itself, and checks it while it is mixed, while its format is held, and afterwards.
func upgradeByRollout(t *testing.T, released string) {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "nft", "restic", "dpkg-deb", "wireguard-go")
	if !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	c := newMeshCluster(t, released)
	first := c.members[0]
	before := content(t, first.Server)
	c.check("released", first)

	// Each gate must open, although the new build has findings about the existing objects.
	file, err := hookenv.Package(t.TempDir(), binaries.Dir, "")
	first.must(err)
	printed := c.startRollout("upgrade", "--hold", file)
	for turn := range c.members {
		h := c.awaitHook(hookenv.Restart, printed)
		h.useClient(binaries.Dir)
		h.Restart(h.Bin)
		if turn == 0 {
			c.check("mixed", h)
		}
	}
	first.await("cluster rollout show", "(?s)Status: finished.*Store format: held")
	c.check("held", first)
	c.failOver()
	c.requireFormat("5")

	// While the format is held, the old build can read everything that the new one has stored.
	last := c.members[2]
	last.install(released)
	servers.Eventually(t, "the old build has everything", func() error { return same(before, last.Server) })
	last.incus("restart --force joined twin")
	last.install(binaries.Dir)

	first.incus("cluster rollout finish")
	for _, h := range c.members {
		awaitNewestFormat(h.Server)
	}
	c.check("raised", last)
	for _, h := range c.members {
		servers.Eventually(t, h.Name+" has everything", func() error { return same(before, h.Server) })
	}
	awaitCleanDoctor(first.Server)
	first.incus("backup restore --yes db " + c.backups["released"])
	first.await("exec db -- cat /data/log", "^released$")
}

// A meshCluster has three members, a team, and the containers:
//
//   - db, which has a volume, automatic failover and backups;
//   - joined, which has come with m3 and its volume;
//   - twin, a copy of joined that shares its volume, and has a writable host directory;
//   - front and back in the team's project, on different members.
//
// Release 0.6.0 would not create twin in that way, and would refuse the expiry of tokens, but must keep both working.
type meshCluster struct {
	t       *testing.T
	members []*host
	// tenant is the team's client, which keeps the released build.
	tenant *host
	// stages has the names of the checks so far, which db and twin have in /data/log.
	stages []string
	// backups has the ID of a backup of db for each stage.
	backups map[string]string
	// steady is the process of front, which nothing restarts.
	steady string
}

func newMeshCluster(t *testing.T, released string) *meshCluster {
	c := &meshCluster{t: t, backups: map[string]string{}}
	c.members, c.tenant = newHosts(t, released, 3)
	first, second, third := c.members[0], c.members[1], c.members[2]
	image := servers.TinyImage(t)
	run := func(h *host, lines ...string) {
		t.Helper()
		for _, line := range lines {
			h.incus(line)
		}
	}

	servers.Form([]*servers.Server{first.Server})
	run(first, "storage create local dir", "profile device add default root disk path=/ pool=local", "image import --alias tiny "+image,
		"config set cluster.mesh=true", "config set cluster.failover_timeout=6 cluster.join_token_expiry=1M")
	second.Start()
	second.Join(first.incus("cluster add -q m2"))

	third.Start()
	run(third, "storage create local dir", "profile device add default root disk path=/ pool=local", "image import --alias tiny "+image,
		"storage volume create local shared", "launch tiny joined", "storage volume attach local shared joined /data",
		"snapshot create joined standalone")
	third.Preseed("cluster: {enabled: true, server_address: %q, cluster_token: %q, keep_data: true}",
		third.Address, first.incus("cluster add -q m3"))
	servers.AwaitVoters([]*servers.Server{first.Server, second.Server, third.Server})

	// The reboot precedes the containers that it would only move back and forth.
	printed := c.startRollout("reboot", "m2")
	c.awaitHook(hookenv.Reboot, printed).reboot()
	first.await("cluster rollout show", "Status: finished")

	token := first.incus("project create-team shop -q --storage local --image tiny")
	run(c.tenant, "remote add prod "+token, "remote switch prod", "launch tiny front", "launch tiny back")
	c.steady = c.tenant.incus("list -c p -f csv front")

	hostDirectory := third.Dir + ".files"
	first.must(os.Mkdir(hostDirectory, 0o755))
	run(first, "copy joined twin --target m3", "config device add twin files disk path=/files source="+hostDirectory, "start twin",
		"storage volume create local data --target m2", "create tiny db --target m2", "storage volume attach local data db /data", "start db",
		"config set db replication.interval=1h replication.target=m1 replication.failover=auto snapshots.schedule=@daily snapshots.expiry=1d",
		"backup repo add offsite "+first.Dir+".backups --kit "+first.Dir+".kit", "backup repo confirm offsite",
		"profile set default backups.repository=offsite")
	return c
}

// startRollout runs incus cluster with the arguments in the background, and returns a function that returns its output.
func (c *meshCluster) startRollout(args ...string) (printed func() string) {
	first := c.members[0]
	args = slices.Concat([]string{"cluster"}, args, []string{"--force", "--settle", "0"})
	return servers.Background(c.t, first.Env(), filepath.Join(first.Bin, "incus"), args...)
}

// awaitHook returns the next member whose hook makes a request.
func (c *meshCluster) awaitHook(request string, printed func() string) (requestor *host) {
	c.t.Helper()
	servers.Eventually(c.t, "a hook requests a "+request, func() error {
		n := slices.IndexFunc(c.members, func(h *host) bool { return h.hooks.Requested(request) })
		if n < 0 {
			return fmt.Errorf("the rollout has printed:\n%s", printed())
		}
		requestor = c.members[n]
		return nil
	})
	return requestor
}

// check requires that the containers keep running, starting and moving, and that their data are replicated and backed up. The
// administrator makes the changes through the member admin.
func (c *meshCluster) check(stage string, admin *host) {
	c.t.Helper()
	c.t.Log("checking the stage", stage)
	first := c.members[0]
	first.await("cluster mesh -c s -f csv", `^(UP\s*)+$`)
	c.stages = append(c.stages, stage)
	log := "^" + strings.Join(c.stages, "\n") + "$"

	admin.incus("restart --force joined twin")
	for _, name := range []string{"db", "twin"} {
		admin.Incus("exec", name, "--", "sh", "-c", "echo "+stage+" >>/data/log")
	}
	first.await("exec joined -- cat /data/log", log)
	first.await("exec db -- cat /data/log", log)
	admin.incus("snapshot create db " + stage)
	admin.incus("replica sync db")
	admin.incus("backup create db twin")
	c.backups[stage] = first.await("backup list -c i -f csv db", `\w+$`)
	first.await("replica list -c nf -f csv", "^db,PROTECTED$")
	admin.incus("cluster add -q later")
	admin.incus("cluster revoke-token later")
	c.checkTeam(admin)
}

// checkTeam moves back to the member that has neither container of the team, and requires that it reaches front over the mesh.
func (c *meshCluster) checkTeam(admin *host) {
	c.t.Helper()
	taken := c.tenant.incus("list -c L -f csv")
	free := slices.IndexFunc(c.members, func(h *host) bool { return !strings.Contains(taken, h.Name) })
	admin.incus("move back --project shop --stateless --refresh --target " + c.members[free].Name)
	front := c.tenant.await("list -c 4 -f csv front", `[\d.]{7,}`)
	c.tenant.await("exec back -- ping -c 1 -W 1 "+front, " 0% packet loss")
	c.tenant.await("list -c p -f csv front", "^"+c.steady+"$")
	if output, err := c.tenant.Try(c.t.Context(), "exec", "back", "--", "ping", "-c", "1", "-W", "1", "192.0.2.100"); err == nil {
		c.t.Errorf("the team reaches the LAN:\n%s", output)
	}
	if output, err := c.tenant.Try(c.t.Context(), "info", "db", "--project", "default"); err == nil {
		c.t.Errorf("the team sees another project:\n%s", output)
	}
}

// failOver partitions the owner of db until its holder has taken over, and then switches back.
func (c *meshCluster) failOver() {
	c.t.Helper()
	first := c.members[0]
	c.tenant.sh("ip link set m2 nomaster")
	first.await("list -c sL -f csv db", "^RUNNING,m1$")
	c.tenant.sh("ip link set m2 master hub")
	first.await("replica diverged list -f csv", "^db,.*,YES$")
	first.await("replica list -c nohf -f csv", "^db,m1,m2,PROTECTED$")
	first.incus("replica promote db")
}

func (c *meshCluster) requireFormat(want string) {
	c.t.Helper()
	for _, h := range c.members {
		if format := storeFormat(h.Server); format != want {
			c.t.Errorf("%s has the format %s, want %s", h.Name, format, want)
		}
	}
}
