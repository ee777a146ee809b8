package alerts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

type cluster = []*servers.Server

// A cause is something that really goes wrong with a cluster of some members.
type cause struct {
	members int
	// labels are those that the alert must have.
	labels string
	// prepare, if set, is called before the servers start.
	prepare func(*testing.T, cluster)
	// begin lets it go wrong, and returns what mends it.
	begin func(*testing.T, cluster) (mend func())
}

var causes = map[string]cause{
	"IncusNoQuorum":                 {members: 2, begin: killLeader},
	"IncusWritesFail":               {members: 1, prepare: tinyDisk, begin: useUpReserve},
	"IncusNotScraped":               {members: 1, begin: killLeader},
	"IncusMemberOffline":            {members: 2, labels: `member="m2"`, begin: killFollower},
	"IncusMemberSlow":               {members: 2, labels: `member="m2", cause="processor"`, begin: starve},
	"IncusMemberLags":               {members: 2, labels: `member="m2"`, begin: leaveBehind},
	"IncusLeaderChangesOften":       {members: 3, begin: changeLeaders},
	"IncusDiskNearlyFull":           {members: 1, prepare: smallDisk, begin: fillDisk},
	"IncusCertificateExpires":       {members: 1, labels: `kind="client"`, begin: trustBriefly},
	"IncusVersionsDiffer":           {members: 2, begin: upgradeOne},
	"IncusRolloutStopped":           {members: 2, begin: rebootTheDead},
	"IncusRequestsFail":             {members: 2, begin: askTheDead},
	"IncusReplicaDegraded":          {members: 1, labels: `name="db"`, begin: replicateAlone},
	"IncusInstanceTakenOver":        {members: 2, begin: takeOver},
	"IncusInstanceUnprotected":      {members: 1, labels: `name="db"`, begin: protectAlone},
	"IncusInstanceDown":             {members: 1, labels: `name="web"`, begin: crashOnce},
	"IncusInstanceUnhealthy":        {members: 1, labels: `name="web"`, begin: failCheck},
	"IncusInstanceRestartsOften":    {members: 1, labels: `name="web"`, begin: crashRepeatedly},
	"IncusBackupFailing":            {members: 1, labels: `subject="db"`, begin: loseRepository},
	"IncusBackupRepositoryProblem":  {members: 1, labels: `repository="offsite"`, begin: leaveKitUnconfirmed},
	"IncusPoolNearlyFull":           {members: 1, labels: `pool="local", resource="data"`, begin: fillPool},
	"IncusPoolFailed":               {members: 1, labels: `pool="local"`, begin: breakPool},
	"IncusPoolOrNetworkUnavailable": {members: 1, labels: `warning="Storage pool unavailable"`, begin: losePool},
}

func TestEachAlertFiresFromItsCauseAndClears(t *testing.T) {
	servers.Need(t, "prometheus", "openssl")
	rules := regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, rulesFile), -1)
	if len(rules) != len(causes) {
		t.Fatalf("there are %d rules and %d causes", len(rules), len(causes))
	}
	for name, cause := range causes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := servers.New(t, binaries.Dir, cause.members)
			if cause.prepare != nil {
				cause.prepare(t, all)
			}
			servers.Form(all)
			p := watch(t, all)
			quiet := fmt.Sprintf(`absent(ALERTS{alertname=%q}) and on () sum(up) == %d`, name, len(all))
			p.await(t, quiet)
			mend := cause.begin(t, all)
			p.await(t, fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing", %s}`, name, cause.labels))
			mend()
			p.await(t, quiet)
		})
	}
}

const repeatPause = 100 * time.Millisecond

// repeat calls f again and again with a pause, until stop is called or the test ends.
func repeat(t *testing.T, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			f(ctx)
			time.Sleep(repeatPause)
		}
	})
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

// killLeader kills the first member, which is the only voter of one or two.
func killLeader(_ *testing.T, all cluster) func() {
	all[0].Stop(syscall.SIGKILL)
	return all[0].Start
}

func killFollower(_ *testing.T, all cluster) func() {
	all[0].Incus("config", "set", "cluster.offline_threshold=11")
	all[1].Stop(syscall.SIGKILL)
	return all[1].Start
}

// starve lets a daemon run for a fifth of the time.
func starve(t *testing.T, all cluster) func() {
	stop := repeat(t, func(context.Context) {
		all[1].Signal(syscall.SIGSTOP)
		time.Sleep(4 * repeatPause)
		all[1].Signal(syscall.SIGCONT)
	})
	servers.Await(t, "member_slow: m2 responds slowly.*the cause is its CPU", func() string {
		said, _ := all[0].Try(t.Context(), "cluster", "doctor") // the text counts
		return said
	})
	return stop
}

func leaveBehind(_ *testing.T, all cluster) func() {
	all[0].Incus("config", "set", "cluster.offline_threshold=600")
	all[1].Signal(syscall.SIGSTOP)
	for n := range 1100 {
		all[0].Put("/1.0/profiles/default", map[string]any{"description": fmt.Sprint(n)})
	}
	return func() { all[1].Signal(syscall.SIGCONT) }
}

func changeLeaders(t *testing.T, all cluster) func() {
	return repeat(t, func(ctx context.Context) {
		_, _ = all[0].Try(ctx, "admin", "cluster", "transfer-leader") // most work
	})
}

func smallDisk(t *testing.T, all cluster) { mountDisk(t, all, "200m") }

func tinyDisk(t *testing.T, all cluster) { mountDisk(t, all, "32m") }

func mountDisk(t *testing.T, all cluster, size string) {
	must(t, os.Mkdir(all[0].Dir, 0o711))
	if err := syscall.Mount("tmpfs", all[0].Dir, "tmpfs", 0, "size="+size+",mode=711"); err != nil {
		t.Skip("a small disk cannot be mounted: ", err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(all[0].Dir, syscall.MNT_DETACH)) })
}

func fillDisk(t *testing.T, all cluster) func() {
	servers.Must(t, all[0].Dir, nil, "fallocate", "--length", "168M", "ballast") // the daemon reserves another 15 MiB
	return func() { must(t, os.Remove(all[0].Dir+"/ballast")) }
}

// useUpReserve fills the disk, and makes changes until even a small one is refused. The member still leads, and answers reads.
func useUpReserve(t *testing.T, all cluster) func() {
	filler := all[0].Dir + "/filler"
	if err := os.WriteFile(filler, make([]byte, 32<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal("the disk is not full: ", err)
	}
	for size, n := 32<<10, 0; size > 0; n++ {
		if _, err := all[0].Try(t.Context(), "profile", "set", "default", fmt.Sprintf("user.x=%0*d", size, n)); err != nil {
			size /= 8
		}
	}
	servers.Await(t, "write_failed: .*No space left", func() string {
		said, _ := all[0].Try(t.Context(), "cluster", "doctor") // the text counts
		return said
	})
	return func() { must(t, os.Remove(filler)) }
}

func trustBriefly(t *testing.T, all cluster) func() {
	all[0].Incus("config", "trust", "add-certificate", certificate(t, t.TempDir(), "10"), "--name", "brief")
	fingerprint := servers.Await(t, `brief,(\w+)`, func() string { return all[0].Incus("config", "trust", "list", "-c", "nf", "-f", "csv") })
	return func() { all[0].Incus("config", "trust", "remove", fingerprint) }
}

func upgradeOne(t *testing.T, all cluster) func() {
	newer := t.TempDir()
	servers.Must(t, sources, nil, "make", "build", "VERSION=99.0.0", "BIN="+newer)
	all[1].Restart(newer)
	return func() { all[0].Restart(newer) }
}

// rebootTheDead starts a rollout that cannot pass its first gate, and so runs no hook.
func rebootTheDead(t *testing.T, all cluster) func() {
	revive := killFollower(t, all)
	servers.Await(t, "The rollout is paused", func() string {
		said, _ := all[0].Try(t.Context(), "cluster", "reboot", "m2", "--force", "--timeout", "1s") // refused until m2 counts as offline
		return said
	})
	return func() {
		all[0].Incus("cluster", "rollout", "cancel")
		revive()
	}
}

func askTheDead(t *testing.T, all cluster) func() {
	revive := killFollower(t, all)
	stop := repeat(t, func(ctx context.Context) {
		_, _ = all[0].Try(ctx, "cluster", "info", "m2") // it fails
	})
	return func() { stop(); revive() }
}

// launchTiny launches the container web with some keys.
func launchTiny(t *testing.T, s *servers.Server, keys ...string) {
	servers.NeedContainers(t)
	s.Incus("storage", "create", "local", "dir")
	s.Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	if len(keys) > 0 {
		s.Incus(append([]string{"profile", "set", "default"}, keys...)...)
	}
	s.Launch("tiny", "web", "--storage", "local")
}

func failCheck(t *testing.T, all cluster) func() {
	launchTiny(t, all[0], "healthcheck.tcp=80", "healthcheck.interval=1s", "healthcheck.retries=1")
	return func() { all[0].Incus("config", "set", "web", "healthcheck.enabled=false") }
}

func killInit(t *testing.T, s *servers.Server, name string) {
	servers.Must(t, "", nil, "sh", "-c", "kill -KILL "+regexp.MustCompile(`PID: (\d+)`).FindStringSubmatch(s.Incus("info", name))[1])
}

func crashOnce(t *testing.T, all cluster) func() {
	launchTiny(t, all[0])
	killInit(t, all[0], "web")
	return func() { all[0].Incus("start", "web") }
}

func crashRepeatedly(t *testing.T, all cluster) func() {
	launchTiny(t, all[0], "boot.autorestart=true")
	for restarts := range 3 {
		_, _ = all[0].Try(t.Context(), "exec", "web", "--", "busybox", "poweroff", "-f") // the command dies with its container
		servers.Await(t, fmt.Sprintf(`(?s)Status: RUNNING.*Count: %d`, restarts+1), func() string { return all[0].Incus("info", "web") })
	}
	return func() { all[0].Incus("stop", "--force", "web") }
}

func replicateAlone(_ *testing.T, all cluster) func() {
	all[0].Incus("storage", "create", "local", "dir")
	all[0].Incus("create", "--empty", "db", "-s", "local", "-c", "replication.interval=10s")
	return func() { all[0].Incus("config", "unset", "db", "replication.interval") }
}

func protectAlone(t *testing.T, all cluster) func() {
	replicateAlone(t, all)
	all[0].Incus("config", "set", "db", "replication.failover=auto")
	return func() { all[0].Incus("config", "unset", "db", "replication.failover") }
}

func takeOver(_ *testing.T, all cluster) func() {
	for _, target := range [][]string{{"--target", "m1"}, {"--target", "m2"}, nil} {
		all[0].Incus(append([]string{"storage", "create", "local", "dir"}, target...)...)
	}
	all[0].Incus("create", "--empty", "db", "-s", "local", "--target", "m2", "-c", "replication.interval=1h")
	all[0].Incus("replica", "sync", "db")
	all[1].Stop(syscall.SIGKILL)
	all[0].Incus("replica", "promote", "--yes", "db")
	return func() {
		all[1].Start()
		all[0].Incus("replica", "diverged", "discard", "--yes", "db")
	}
}

// addRepository adds the backup repository "offsite", and returns its directory.
func addRepository(t *testing.T, s *servers.Server) string {
	servers.Need(t, "restic")
	if os.Geteuid() != 0 {
		t.Skip("backups need root")
	}
	s.Incus("backup", "repo", "add", "offsite", s.Dir+".backups", "--kit", s.Dir+".kit")
	return s.Dir + ".backups"
}

func leaveKitUnconfirmed(t *testing.T, all cluster) func() {
	addRepository(t, all[0])
	return func() { all[0].Incus("backup", "repo", "confirm", "offsite", "--kit", all[0].Dir+".kit") }
}

func loseRepository(t *testing.T, all cluster) func() {
	dir := addRepository(t, all[0])
	all[0].Incus("storage", "create", "local", "dir")
	all[0].Incus("create", "--empty", "db", "-s", "local", "-c", "backups.repository=offsite")
	must(t, os.Rename(dir, dir+".away"))
	if output, err := all[0].Try(t.Context(), "backup", "create", "db"); err == nil {
		t.Fatal("a backup without a repository has succeeded: ", output)
	}
	return func() {
		must(t, os.Rename(dir+".away", dir))
		all[0].Incus("backup", "create", "db")
	}
}

// losePool starts a daemon while the disk of its pool is away.
func losePool(t *testing.T, all cluster) func() {
	disk := all[0].Dir + ".disk"
	must(t, os.Mkdir(disk, 0o711))
	all[0].Incus("storage", "create", "local", "dir", "source="+disk)
	must(t, os.Rename(disk, disk+".away"))
	all[0].Restart(binaries.Dir)
	return func() {
		must(t, os.Rename(disk+".away", disk))
		all[0].Restart(binaries.Dir)
	}
}

// breakPool makes the disk of a pool read-only, as a file system does after an I/O error.
func breakPool(t *testing.T, all cluster) func() {
	disk := createSmallPool(t, all)
	servers.Await(t, "<nil>", func() string { // it is busy while a file is being written
		return fmt.Sprint(syscall.Mount("", disk, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	})
	return func() { must(t, syscall.Mount("", disk, "", syscall.MS_REMOUNT, "")) }
}

// createSmallPool creates the pool "local" on a disk of 16 MiB, and returns its directory.
func createSmallPool(t *testing.T, all cluster) string {
	disk := all[0].Dir + ".disk"
	must(t, os.Mkdir(disk, 0o711))
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=16m"); err != nil {
		t.Skip("a small disk cannot be mounted: ", err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
	all[0].Incus("storage", "create", "local", "dir", "source="+disk)
	return disk
}

func fillPool(t *testing.T, all cluster) func() {
	ballast := createSmallPool(t, all) + "/ballast"
	must(t, os.WriteFile(ballast, make([]byte, 15<<20), 0o600))
	return func() { must(t, os.Remove(ballast)) }
}
