package hosts

// The chaos test runs SQLite in protected containers, while users send random commands and members fail.
//
// A seed selects the cluster's layout, and a few episodes. In an episode the users (chaos_operations_test.go) begin to work,
// a fault (chaos_faults_test.go) is injected and healed, and the cluster must recover without help. A client outside
// (chaos_client_test.go) writes throughout, and each write that it misses must have a reason (chaos_checks_test.go).
// The seed does not fix the timing, so a race may need several runs.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"incusd/internal/host/fence"
	"incusd/internal/testenv/powerloss"
	"incusd/internal/testenv/seeds"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

const (
	// chaosDirVariable has the lab's directory in the process that runs a seed.
	chaosDirVariable = "CHAOS_DIR"
	// seedTimeout ends a run whose own timeouts have not, such as one that is blocked in the kernel.
	seedTimeout = 45 * time.Minute
)

// TestChaos by default runs one episode each of two seeds: a power cut of an owner, and the failure of its pool.
//
//test:long
func TestChaos(t *testing.T) {
	selected := seeds.FromEnv(t, "CHAOS_SEEDS", "1-2")
	if dir := os.Getenv(chaosDirVariable); dir != "" {
		episodes, err := strconv.Atoi(cmp.Or(os.Getenv("CHAOS_EPISODES"), "1"))
		if err != nil || episodes < 1 {
			t.Fatalf("CHAOS_EPISODES: %q is not a positive number", os.Getenv("CHAOS_EPISODES"))
		}
		newChaos(t, dir, selected[0]).play(episodes)
		return
	}
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft", "sqlite3", "unshare", "ss", "restic", restServer)
	powerloss.Need(t)
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	t.Parallel()
	interrupt, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	t.Cleanup(func() {
		if interrupt.Err() != nil { // all seeds have cleaned up
			os.Exit(1)
		}
		stop()
	})
	for _, seed := range selected {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			runIsolated(interrupt, t, seed)
		})
	}
}

// runIsolated runs a seed in a process with its own mount and PID namespaces. However that process ends, the kernel then
// removes its processes, mounts and loop devices. It also keeps the mount namespaces of other tests from holding on to a
// disk that has lost power.
func runIsolated(ctx context.Context, t *testing.T, seed uint64) {
	dir, err := os.MkdirTemp("/tmp", fmt.Sprintf("incus-chaos%d-", seed))
	if err != nil {
		t.Fatal(err)
	}
	output, err := os.Create(filepath.Join(dir, "test.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	// The namespace's copies of other tests' mounts would keep their loop devices in use. The shell stays as the namespace's
	// init, which reaps the orphans.
	const script = `awk '$1 ~ "^/dev/loop" && $2 ~ "^/tmp/" { print $2 }' /proc/mounts | xargs -r -d '\n' umount --lazy --quiet
		mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /dev/shm && "$@"; exit`
	cmd := exec.CommandContext(ctx, "unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script, "sh",
		os.Args[0], "-test.run=^TestChaos$", "-test.v", "-test.timeout="+seedTimeout.String())
	cmd.Env = append(os.Environ(), chaosDirVariable+"="+dir, fmt.Sprint("CHAOS_SEEDS=", seed), "INCUS_BIN_DIR="+binaries.Dir)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Pdeathsig refers to the thread
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	for n := range maxMembers {
		if err := removeCgroups(filepath.Join(dir, memberName(n))); err != nil {
			t.Error(err)
		}
	}
	if ctx.Err() != nil {
		os.RemoveAll(dir)
		t.Skip("interrupted")
	}
	report, _ := os.ReadFile(output.Name())
	if err != nil {
		timeline, _ := os.ReadFile(filepath.Join(dir, timelineFile))
		t.Fatalf("%v\n%s\n%s\nThe logs are in %s. Repeat with: make chaos SEEDS=%d", err, timeline, report, dir, seed)
	}
	if os.Getenv("CHAOS_KEEP") == "" {
		os.RemoveAll(dir)
	}
	if summaryOf(report) == nil {
		t.Skipf("%s", report)
	}
	t.Logf("%s", summaryOf(report))
}

// play runs the episodes. The first fault follows from the seed's number, so that consecutive seeds cover the table.
func (c *chaos) play(episodes int) {
	c.settle()
	next := chaosFaults[(c.seed+uint64(len(chaosFaults))-1)%uint64(len(chaosFaults))]
	for range episodes {
		c.playEpisode(next)
		if c.t.Failed() {
			return
		}
		next = pick(c.rng, chaosFaults)
	}
	c.requireMovable()
	c.requireSoundBackups()
	c.requireNoLeftovers()
}

func (c *chaos) playEpisode(f chaosFault) {
	c.episode = episode{began: time.Now()}
	stopUsers := c.startUsers()
	c.pause(time.Second, 8*time.Second)
	db := pick(c.rng, c.databases)
	c.logf("FAULT %s, aimed at %s", f.name, db.name)
	c.summary = append(c.summary, f.name)
	c.setFaulty(true)
	f.run(c, db)
	c.setFaulty(false)
	c.logf("HEALED")
	c.requireLive()
	c.pause(time.Second, 4*time.Second)
	stopUsers()
	c.settle()
	c.checkEpisode()
}

// pause lets the users and the client work for a random time.
func (c *chaos) pause(least, most time.Duration) {
	time.Sleep(least + time.Duration(c.rng.Int64N(int64(most-least))))
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }
