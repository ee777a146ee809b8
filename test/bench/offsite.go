package main

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

const (
	rowFirstBackup  = "first backup of a Debian container, btrfs"
	rowSecondBackup = "backup of that container unchanged, btrfs; for Incus a gzip export"
	rowBackupGrowth = "growth of the repository by that backup"
	rowBackupFreeze = "longest pause of a container with a volume during a backup, btrfs"

	rowSecondBackupOnDir = "backup of that container unchanged, dir"

	offsiteRuns = 5
	// recentChange is the age up to which a file counts as changed, so that the backup after the next one reads it too.
	recentChange = 10 * time.Second
)

// offsite measures backups to a restic repository in a directory. Incus has none, and exports the container instead.
func (b *bench) offsite(ctx context.Context) error {
	if _, err := exec.LookPath("restic"); err != nil {
		b.ours.results.note("Backups to a repository were not measured: %s.", err)
		return nil
	}
	return b.withContainers(ctx, func(string) error {
		systems := slices.DeleteFunc(b.supporting("btrfs"), func(s *system) bool { // a baseline may predate repositories
			_, err := s.running[0].incus(ctx, "", "backup", "repo", "list")
			return err != nil && s != b.ours && !s.isIncus()
		})
		if created, err := b.createDebian(ctx, systems, "btrfs"); !created {
			return err
		}
		builds := slices.DeleteFunc(slices.Clone(systems), (*system).isIncus)
		err := alternate(builds, 1, func(s *system, _ int) error {
			return s.running[0].runAll(ctx, [][]string{
				{"backup", "repo", "add", "offsite", s.repository()}, {"create", "-q", "debian", "on-dir", "-s", "dir"},
			})
		})
		if err != nil {
			return err
		}
		if err := b.unchangedBackups(ctx, systems, builds); err != nil {
			return err
		}
		return b.ours.pauseOfBackups(ctx)
	})
}

func (s *system) repository() string { return filepath.Join(s.dir, "repository") }

func (b *bench) unchangedBackups(ctx context.Context, systems, builds []*system) error {
	if err := sleep(ctx, recentChange); err != nil {
		return err
	}
	if err := timeCommand(ctx, builds, rowFirstBackup, 1, "backup create debian"); err != nil {
		return err
	}
	// Afterwards no backup of the cluster state is due, which would add to the repository.
	if err := timeCommand(ctx, builds, "", 1, "backup create --all"); err != nil {
		return err
	}
	err := alternate(systems, offsiteRuns, func(s *system, _ int) error {
		if !s.isIncus() {
			return s.backUpAgain(ctx)
		}
		file := filepath.Join(s.dir, "debian.tar.gz")
		defer os.Remove(file)
		return timeCommand(ctx, []*system{s}, rowSecondBackup, 1, "export -q debian "+file+" --instance-only --compression gzip")
	})
	if err != nil {
		return err
	}
	return timeCommand(ctx, builds, rowSecondBackupOnDir, exports, "backup create on-dir")
}

func (s *system) backUpAgain(ctx context.Context) error {
	before, err := sizeOfFiles(s.repository())
	if err != nil {
		return err
	}
	if err := timeCommand(ctx, []*system{s}, rowSecondBackup, 1, "backup create debian"); err != nil {
		return err
	}
	after, err := sizeOfFiles(s.repository())
	s.results.bytes(rowBackupGrowth, after-before)
	return err
}

func sizeOfFiles(dir string) (total int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			total += info.Size()
		}
		return err
	})
	return total, err
}

// pauseOfBackups attaches a volume, because a container without one is not frozen on btrfs.
func (s *system) pauseOfBackups(ctx context.Context) error {
	m := s.running[0]
	err := m.runAll(ctx, [][]string{
		{"storage", "volume", "create", "btrfs", "data"}, {"storage", "volume", "attach", "btrfs", "data", "debian", "/data"},
	})
	if err != nil {
		return err
	}
	if err := m.startPauseProbe(ctx); err != nil {
		return err
	}
	for range offsiteRuns {
		pause, _, err := m.longestPause(ctx, "backup", "create", "debian")
		if err != nil {
			return err
		}
		s.results.durations(rowBackupFreeze, pause)
	}
	return m.runAll(ctx, [][]string{{"delete", "--force", "debian"}, {"storage", "volume", "delete", "btrfs", "data"}})
}
