package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// snapshots and exports are the numbers of runs of each operation.
	snapshots, exports = 10, 3
	// debianRoot is the Debian root file system that the tests cache beside Incus's.
	debianRoot = "trixie.tar"
)

// backups measures snapshots, exports and imports of a stopped Debian container. It needs real files, whose compression
// takes most of the time.
func (b *bench) backups(ctx context.Context) error {
	return b.withContainers(ctx, func(string) error {
		for _, pool := range drivers {
			if err := b.backupsOn(ctx, pool); err != nil {
				return err
			}
		}
		if err := b.ours.largeArchive(ctx); err != nil {
			return err
		}
		return b.manySnapshots(ctx, "small", "the small image")
	})
}

// largeArchive measures the daemon's memory while it exports and imports 2 GB of incompressible data.
func (s *system) largeArchive(ctx context.Context) error {
	m, file := s.running[0], filepath.Join(s.dir, "large.tar.gz")
	defer os.Remove(file)
	err := m.runAll(ctx, [][]string{
		{"launch", "-q", "small", "archived", "-s", "dir"},
		{"exec", "archived", "--", "busybox", "dd", "if=/dev/urandom", "of=/large", "bs=1M", "count=1908"},
	})
	if err != nil {
		return err
	}
	for _, args := range [][]string{{"export", "-q", "archived", file}, {"import", "-q", file}} {
		growth, err := memoryGrowth(s.pids()[0], func() error { return m.runAll(ctx, [][]string{args}) })
		if err == nil {
			err = m.runAll(ctx, [][]string{{"delete", "-f", "archived"}})
		}
		if err != nil {
			return err
		}
		s.results.bytes("growth of the daemon's memory during a 2 GB "+args[0], growth)
	}
	return nil
}

// manySnapshots compares the 10th and the 1,000th snapshot of a container on btrfs, whose cost depends on the number of
// files. Each figure is the median of the snapshots around it.
func (b *bench) manySnapshots(ctx context.Context, image, subject string) error {
	const few, many, around = 10, 1000, 5
	ours, suffix := []*system{b.ours}, " of "+subject+", btrfs"
	err := timeCommand(ctx, ours, "", 1, "create -q "+image+" many -s btrfs")
	for _, step := range []struct {
		row string
		n   int
	}{{"", few - around - 1}, {"10th snapshot" + suffix, 2*around + 1}, {"", many - few - 2*around - 1}, {"1,000th snapshot" + suffix, 2*around + 1}} {
		if err == nil {
			err = timeCommand(ctx, ours, step.row, step.n, "snapshot create many")
		}
	}
	if err != nil {
		return err
	}
	return timeCommand(ctx, ours, "delete with 1,005 snapshots"+suffix, 1, "delete many")
}

func (b *bench) backupsOn(ctx context.Context, pool string) error {
	systems := slices.DeleteFunc(b.supporting(pool), func(s *system) bool { // a baseline may predate backups
		extensions, err := s.running[0].incus(ctx, "", "query", "/1.0")
		return err == nil && !strings.Contains(extensions, `"container_backup"`)
	})
	created, err := b.createDebian(ctx, systems, pool)
	if !created {
		return err
	}
	run := func(row string, n int, command string) {
		if row != "" {
			row += " of a Debian container, " + pool
		}
		if err == nil {
			err = timeCommand(ctx, systems, row, n, command)
		}
	}
	n := snapshots
	if pool == "dir" { // each is a full copy
		n = exports
	}
	run("snapshot", n, "snapshot create debian NAME")
	if err == nil && pool == "dir" {
		err = b.ours.copyFloor(ctx, n)
	}
	run("restore", n, "snapshot restore debian NAME")
	if err == nil {
		err = alternate(systems, exports, func(s *system, _ int) error { return s.exportAndImport(ctx, pool) })
	}
	run("", 1, "delete debian")
	if err == nil && pool == "btrfs" {
		err = b.manySnapshots(ctx, "debian", "a Debian container")
	}
	run("", 1, "image delete debian")
	return err
}

// createDebian gives each system an image and a stopped container named debian. Without a cached root it only adds a note.
func (b *bench) createDebian(ctx context.Context, systems []*system, pool string) (created bool, err error) {
	cache, _ := os.UserCacheDir() // without one, the file is missing
	root, err := os.ReadFile(filepath.Join(cache, "incusd-test", debianRoot))
	if err != nil {
		b.ours.results.note("A Debian container on %s was not measured: %s.", pool, err)
		return false, nil
	}
	metadata, rootfs := filepath.Join(b.dir, "metadata.tar"), filepath.Join(b.dir, "rootfs.tar") // Incus's sandbox sees b.dir
	if err := errors.Join(writeMetadata(metadata), os.WriteFile(rootfs, root, 0o644)); err != nil {
		return false, err
	}
	err = alternate(systems, 1, func(s *system, _ int) error {
		return s.running[0].runAll(ctx, [][]string{
			{"image", "import", metadata, rootfs, "--alias", "debian"}, {"create", "-q", "debian", "debian", "-s", pool},
		})
	})
	return err == nil, err
}

// exportAndImport lets a system import its own archive.
func (s *system) exportAndImport(ctx context.Context, pool string) error {
	m, file := s.running[0], filepath.Join(s.dir, "debian.tar.gz")
	defer os.Remove(file)
	for _, args := range [][]string{{"export", "-q", "debian", file, "--instance-only", "--compression", "gzip"}, {"import", "-q", file, "imported", "-s", pool}} {
		started := time.Now()
		if _, err := m.incus(ctx, "", args...); err != nil {
			return err
		}
		s.results.durations("gzip "+args[0]+" of a Debian container, "+pool, time.Since(started))
	}
	_, err := m.incus(ctx, "", "delete", "imported")
	return err
}
