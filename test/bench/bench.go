package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// A bench is one run.
type bench struct {
	settings
	dir  string
	ours *system
	// systems holds ours, the baseline and Incus, as far as they are available.
	systems []*system
	// peers holds the columns beside ours, including etcd's.
	peers []*column
	etcd  *column
}

func newBench(s settings, dir string) (*bench, error) {
	b := &bench{settings: s, dir: dir, etcd: newColumn("etcd")}
	if err := os.Chmod(dir, 0o711); err != nil { // unprivileged containers traverse it
		return nil, err
	}
	for _, build := range []struct{ name, bin string }{{"ours", s.bin}, {"baseline", s.baseline}} {
		if build.name == "baseline" && build.bin == "" {
			continue
		}
		bin, err := filepath.Abs(build.bin)
		if err != nil {
			return nil, err
		}
		if _, err := os.Stat(filepath.Join(bin, "incusd")); err != nil {
			return nil, fmt.Errorf("%w (build it with make build BIN=%s)", err, build.bin)
		}
		b.systems = append(b.systems, &system{settings: s, daemon: filepath.Join(bin, "incusd"), client: filepath.Join(bin, "incus"),
			dir: filepath.Join(dir, build.name), results: newColumn(build.name)})
	}
	b.ours = b.systems[0]
	for _, peer := range b.systems[1:] {
		b.peers = append(b.peers, peer.results)
	}
	if err := b.addIncus(); err != nil {
		return nil, fmt.Errorf("prepare Incus: %w (skip it with -incus=)", err)
	}
	b.peers = append(b.peers, b.etcd)
	return b, nil
}

func (b *bench) close() {
	b.stopAll()
	for _, s := range b.systems {
		if s.isIncus() {
			s.sandbox.close()
		}
	}
}

func (b *bench) stopAll() {
	for _, s := range b.systems {
		s.stopAll()
	}
}

// A step is a part of a run. It belongs to the full run and to the listed groups of -only.
type step struct {
	name   string
	run    func(context.Context) error
	groups []string
}

func (s step) announceAndRun(ctx context.Context) error {
	fmt.Fprintln(os.Stderr, "bench:", s.name)
	if err := s.run(ctx); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

const groupNames = "quick, cluster, writes, network, mesh, join, acls, containers, applications, health, backups, freezes, offsite, moves, " +
	"replicas, failover, web, history, rolling, large or together"

// steps returns the steps in order. Those from "cluster of three" to "restart after load" share their clusters. Methods
// of b.ours have no peer.
func (b *bench) steps() []step {
	restart := func(row string) func(context.Context) error {
		return func(ctx context.Context) error { return b.ours.restart(ctx, row) }
	}
	return []step{
		{"disk and sizes", b.disk, []string{"cluster", "writes", "quick"}},
		{"formation", b.formation, []string{"cluster"}},
		{"ten servers at once", b.ours.formTogether, []string{"together"}},
		{"cluster of three", b.threeMembers, []string{"cluster", "writes", "quick"}},
		{"restart", restart("restarted member, start to Online"), nil},
		{"configuration writes", b.writes, []string{"cluster", "writes", "quick"}},
		{"member list", b.lists, []string{"cluster", "quick"}},
		{"tokens", b.tokens, []string{"cluster"}},
		{"memory after load", b.memoryAfterLoad, []string{"cluster"}},
		{"unauthenticated clients", b.ours.crowded, nil},
		{"failover", b.failover, []string{"cluster"}},
		{"restart after load", restart("restarted member, after load"), nil},
		{"shutdown", func(context.Context) error { b.stopAll(); return nil }, nil},
		{"rolling restart", b.ours.rolling, []string{"rolling"}},
		{"rolling upgrade", b.ours.rollingUpgrade, []string{"rolling"}},
		{"large configuration", b.ours.large, []string{"large"}},
		{"overlay", b.ours.network, []string{"network"}},
		{"mesh", b.ours.mesh, []string{"mesh"}},
		{"join with data", b.ours.joinWithData, []string{"join"}},
		{"network ACLs", b.ours.acls, []string{"acls"}},
		{"containers", b.containers, []string{"containers", "quick"}},
		{"health checks", b.healthChecks, []string{"health"}},
		{"usage history", b.usageHistory, []string{"history"}},
		{"web interface", b.ours.webInterface, []string{"web"}},
		{"application containers", b.applications, []string{"applications"}},
		{"snapshots and exports", b.backups, []string{"backups"}},
		{"freezes of snapshots", b.freezes, []string{"freezes"}},
		{"backups to a repository", b.offsite, []string{"offsite"}},
		{"moves", b.moves, []string{"moves"}},
		{"replicas", b.replicas, []string{"replicas"}},
		{"container failover", b.ours.takeover, []string{"failover"}},
	}
}

// measure runs the selected steps. It stops at the first error, because later results would be unreliable.
func (b *bench) measure(ctx context.Context) error {
	if b.size > 0 {
		return b.ours.scale(ctx)
	}
	steps := slices.DeleteFunc(b.steps(), func(s step) bool { return b.only != "" && !slices.Contains(s.groups, b.only) })
	if len(steps) == 0 {
		return fmt.Errorf("-only %s: choose %s", b.only, groupNames)
	}
	for _, step := range steps {
		if err := step.announceAndRun(ctx); err != nil {
			return err
		}
	}
	return nil
}

// alternate calls f for each of the systems in turn, and repeats that for the number of rounds.
func alternate[S fmt.Stringer](systems []S, rounds int, f func(s S, round int) error) error {
	for round := range rounds {
		for _, s := range systems {
			if err := f(s, round); err != nil {
				return fmt.Errorf("%s: %w", s, err)
			}
		}
	}
	return nil
}

// withoutBaseline returns the systems except the baseline, for a feature that an earlier build may lack.
func (b *bench) withoutBaseline(systems []*system) []*system {
	return slices.DeleteFunc(slices.Clone(systems), func(s *system) bool { return s != b.ours && !s.isIncus() })
}

// sleep waits for d. It fails if ctx ends first.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// each calls f once for each system.
func (b *bench) each(f func(*system) error) error {
	return alternate(b.systems, 1, func(s *system, _ int) error { return f(s) })
}

// disk measures a small synced append, which is the lower bound of every write, and the sizes of the binaries.
func (b *bench) disk(context.Context) error {
	file, err := os.Create(filepath.Join(b.dir, "fsync"))
	if err != nil {
		return err
	}
	defer file.Close()
	block := make([]byte, 4<<10)
	samples, err := oneByOne(b.calls, func(int) error {
		if _, err := file.Write(block); err != nil {
			return err
		}
		return file.Sync()
	})
	if err != nil {
		return err
	}
	b.ours.results.durations("disk: 4 KiB append + fsync", samples...)

	return b.each(func(s *system) error {
		for _, program := range []string{s.daemon, s.client} {
			if s.isIncus() {
				program = filepath.Join(s.incusRoot, program)
			}
			info, err := os.Stat(program)
			if err != nil {
				return err
			}
			s.results.bytes("size of "+info.Name(), info.Size())
		}
		return nil
	})
}
