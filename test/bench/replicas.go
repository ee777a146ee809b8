package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	idleReplicas = 100
	// idleInterval is their replication.interval. The measurement lasts as long, so it has one round of each.
	idleInterval = time.Minute
)

// replicas measures the CPU time that the daemons of an owner and a holder spend on idle replicated containers.
func (b *bench) replicas(ctx context.Context) error {
	s := b.ours
	if err := containerSupport(); err != nil || !slices.Contains(b.supporting("btrfs"), s) {
		s.results.note("Replicas were not measured: they need containers and btrfs.")
		return nil
	}
	b.stopAll()
	defer s.cleanUp()
	image := filepath.Join(b.dir, "replicated.tar")
	if err := writeImage(image, 0); err != nil {
		return err
	}
	if _, err := s.form(ctx, "replicas", 2); err != nil {
		return err
	}
	owner := s.running[0]
	commands := append(s.btrfsCommands(), []string{"image", "import", image, "--alias", "idle"})
	for n := range idleReplicas {
		commands = append(commands, []string{"launch", "-q", "idle", fmt.Sprint("c", n), "-s", "btrfs", "--target", owner.name, "-c", "replication.interval=" + idleInterval.String()})
	}
	for n := range 2 * idleReplicas { // the second round finds the writes of the boot replicated
		commands = append(commands, []string{"replica", "sync", "-q", fmt.Sprint("c", n%idleReplicas)})
	}
	if err := owner.runAll(ctx, commands); err != nil {
		return err
	}
	before, err := cpuTimes(s.pids()...)
	if err != nil {
		return err
	}
	if err := sleep(ctx, idleInterval); err != nil {
		return err
	}
	after, err := cpuTimes(s.pids()...)
	if err != nil {
		return err
	}
	states, err := owner.incus(ctx, "", "replica", "list", "-f", "csv", "-c", "s")
	if err != nil || strings.Count(states, "CURRENT") != idleReplicas {
		return fmt.Errorf("not all replicas are current: %q, %v", states, err)
	}
	used := after[0] + after[1] - before[0] - before[1]
	s.results.durations("100 idle replicated containers, btrfs: CPU of owner and holder per second", used/(idleInterval/time.Second))
	return nil
}

// btrfsCommands returns the commands that create the pool btrfs on the running members.
func (s *system) btrfsCommands() (commands [][]string) {
	for _, m := range s.running {
		commands = append(commands, []string{"storage", "create", "btrfs", "btrfs", "size=4GiB", "--target", m.name})
	}
	return append(commands, []string{"storage", "create", "btrfs", "btrfs"})
}
