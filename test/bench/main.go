// Command bench measures this project's daemons and client on this host, and prints each result beside its target and
// beside the peers that are available: Debian's Incus, etcd, and another build of this project. The systems are measured
// alternately, so that other load on the host affects all of them alike.
//
// It starts its own daemons on loopback addresses in a temporary directory, and removes both at the end. The exit code
// reports only whether the measurements succeeded, not whether the targets were met.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/incusd"
)

// settings holds the flags; main describes them.
type settings struct {
	bin, baseline, incusRoot string
	rounds, members, size    int
	calls, clients           int
	load                     time.Duration
	failovers, restarts      int
	checked, containers      int
	recorded                 int
	only                     string
	logs                     bool
}

func main() {
	var s settings
	cache, _ := os.UserCacheDir() // without one, Incus is reported as not installed
	flag.StringVar(&s.bin, "bin", "bin", "directory with the incusd and incus to measure")
	flag.StringVar(&s.baseline, "baseline", "", "directory with another build of incusd and incus, to compare with")
	flag.StringVar(&s.incusRoot, "incus", filepath.Join(cache, "incusd-test", "incus"), "root directory of Debian's Incus (scripts/incus-root); empty skips it")
	flag.IntVar(&s.rounds, "rounds", 3, "number of clusters to form")
	flag.IntVar(&s.members, "members", 7, "members of each of those clusters, at least 3")
	flag.IntVar(&s.calls, "calls", 300, "sequential calls per latency benchmark")
	flag.DurationVar(&s.load, "load", 3*time.Second, "duration of each throughput benchmark")
	flag.IntVar(&s.clients, "clients", 16, "concurrent clients per throughput benchmark")
	flag.IntVar(&s.failovers, "failovers", 3, "number of times to kill, and to freeze, the leader")
	flag.IntVar(&s.restarts, "restarts", 2, "number of times to restart an offline member")
	flag.IntVar(&s.size, "size", 0, "measure only an overlay with this number of members, from 3 to 150")
	flag.IntVar(&s.containers, "containers", 100, "number of running containers for -size")
	flag.IntVar(&s.checked, "checked", 500, "number of containers with a health check; the row's rate needs at least 50")
	flag.IntVar(&s.recorded, "recorded", 300, "number of containers with a usage history; the targets are for 300")
	flag.StringVar(&s.only, "only", "", "run one group: "+groupNames)
	flag.BoolVar(&s.logs, "logs", false, "print the daemons' logs after a failure")
	flag.Parse()
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, s); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run measures and prints the table. After an error it prints the results so far.
func run(ctx context.Context, s settings) error {
	if s.members < 3 || s.size != 0 && (s.size < 3 || s.size > 150) {
		return errors.New("-members and -size must be at least 3, and -size at most 150")
	}
	if s.calls < 1 || s.clients < 1 || s.load <= 0 {
		return errors.New("-calls, -clients and -load must be positive")
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Hour)
	defer cancel()

	dir, err := os.MkdirTemp("", "incus-bench") // short: the path of a Unix socket is limited to 107 bytes
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b, err := newBench(s, dir)
	if err != nil {
		return err
	}
	defer b.close()

	started, host := time.Now(), machine()
	err = b.measure(ctx)
	printTable(os.Stdout, b.ours.results, b.peers)
	fmt.Printf("\nTook %s. %d concurrent clients. %s.\n", time.Since(started).Round(time.Second), s.clients, host)
	if err != nil && s.logs {
		logs, _ := filepath.Glob(incusd.LogFile(filepath.Join(dir, "*", "*", "*"))) // the pattern is valid
		for _, log := range logs {
			fmt.Fprintln(os.Stderr, incusd.LogTail(log))
		}
	}
	return err
}
