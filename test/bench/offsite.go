package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

const (
	rowFirstBackup  = "first backup of a Debian container, btrfs"
	rowSecondBackup = "backup of that container unchanged, btrfs; for Incus a gzip export"
	rowBackupGrowth = "growth of the repository by that backup"
	rowBackupFreeze = "longest pause of a container with a volume during a backup, btrfs"

	offsiteRuns = 5
)

// pauseProbe is an init that writes 1 MB per second to each of its two disks. It also wakes every 2 ms, and records in
// /dev/pauses each interval of more than 5 ms, in microseconds.
const pauseProbe = `#!/bin/bash
while sleep 0.1; do head -c 100k /dev/urandom | tee -a /root/log >>/data/log; done &
mkfifo /dev/idle
exec 3<>/dev/idle
last=${EPOCHREALTIME/./}
while :; do
	read -rt 0.002 <&3
	now=${EPOCHREALTIME/./}
	((now - last <= 5000)) || echo $((now - last)) >>/dev/pauses
	last=$now
done
`

// offsite measures backups to a restic repository in a directory. Incus has none, and exports the container instead.
func (b *bench) offsite(ctx context.Context) error {
	if _, err := exec.LookPath("restic"); err != nil {
		b.ours.results.note("Backups to a repository were not measured: %s.", err)
		return nil
	}
	return b.withContainers(ctx, func(string) error {
		systems := b.withoutBaseline(b.supporting("btrfs"))
		if created, err := b.createDebian(ctx, systems, "btrfs"); !created {
			return err
		}
		repository := filepath.Join(b.dir, "repository")
		if _, err := b.ours.running[0].incus(ctx, "", "backup", "repo", "add", "offsite", repository); err != nil {
			return err
		}
		if err := timeCommand(ctx, []*system{b.ours}, rowFirstBackup, 1, "backup create debian"); err != nil {
			return err
		}
		// Afterwards no backup of the cluster state is due, which would add to the repository.
		if err := timeCommand(ctx, []*system{b.ours}, "", 1, "backup create --all"); err != nil {
			return err
		}
		err := alternate(systems, offsiteRuns, func(s *system, _ int) error {
			if s == b.ours {
				return s.backUpAgain(ctx, repository)
			}
			file := filepath.Join(s.dir, "debian.tar.gz")
			defer os.Remove(file)
			return timeCommand(ctx, []*system{s}, rowSecondBackup, 1, "export -q debian "+file+" --instance-only --compression gzip")
		})
		if err != nil {
			return err
		}
		return b.ours.pauseOfBackups(ctx)
	})
}

func (s *system) backUpAgain(ctx context.Context, repository string) error {
	before, err := sizeOfFiles(repository)
	if err != nil {
		return err
	}
	if err := timeCommand(ctx, []*system{s}, rowSecondBackup, 1, "backup create debian"); err != nil {
		return err
	}
	after, err := sizeOfFiles(repository)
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

// pauseOfBackups attaches a volume, because a container without one is not frozen on btrfs. The pause is measured inside the
// container, and so includes any wait for a CPU.
func (s *system) pauseOfBackups(ctx context.Context) error {
	m := s.running[0]
	_, err := m.incus(ctx, "", "file", "delete", "debian/usr/sbin/init")
	if err == nil {
		_, err = m.incus(ctx, pauseProbe, "file", "push", "--mode", "0755", "-", "debian/usr/sbin/init")
	}
	if err != nil {
		return err
	}
	err = m.runAll(ctx, [][]string{
		{"storage", "volume", "create", "btrfs", "data"}, {"storage", "volume", "attach", "btrfs", "data", "debian", "/data"},
		{"start", "debian"},
	})
	if err != nil {
		return err
	}
	for range offsiteRuns {
		err := m.runAll(ctx, [][]string{{"exec", "debian", "--", "sh", "-c", "sleep 1; : >/dev/pauses"}, {"backup", "create", "debian"}})
		if err != nil {
			return err
		}
		longest, err := m.incus(ctx, "", "exec", "debian", "--", "sh", "-ec", "test -p /dev/idle; sort -n /dev/pauses | tail -n 1")
		if err != nil {
			return err
		}
		pause := 5 * time.Millisecond // the probe's resolution
		if longest != "" {
			if pause, err = time.ParseDuration(longest + "us"); err != nil {
				return fmt.Errorf("read the pauses: %w", err)
			}
		}
		s.results.durations(rowBackupFreeze, pause)
	}
	return m.runAll(ctx, [][]string{{"delete", "--force", "debian"}, {"storage", "volume", "delete", "btrfs", "data"}})
}
