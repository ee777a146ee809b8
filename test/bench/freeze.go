package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	rowStoppedSnapshot = "snapshot of a stopped container of 200 MB, dir"
	rowRunningSnapshot = "snapshot of that container running, dir"
	rowSnapshotFreeze  = "longest pause of the container during that snapshot, dir"

	freezeRuns = 7
	// debianBallast is the number of bytes that bring a Debian container to 200 MB.
	debianBallast = 13_000_000
)

// pauseProbe is an init that writes 1 MB per second to /root and to /data. It also wakes every 2 ms, and records in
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

// freezes measures snapshots on a pool that has to copy the files.
func (b *bench) freezes(ctx context.Context) error {
	return b.withContainers(ctx, func(string) error {
		builds := slices.DeleteFunc(slices.Clone(b.systems), (*system).isIncus)
		if created, err := b.createDebian(ctx, builds, "dir"); !created {
			return err
		}
		err := alternate(builds, 1, func(s *system, _ int) error {
			_, err := s.running[0].incus(ctx, strings.Repeat("x", debianBallast), "file", "push", "-p", "-", "debian/data/ballast")
			return err
		})
		if err != nil {
			return err
		}
		if err := timeCommand(ctx, builds, rowStoppedSnapshot, freezeRuns, "snapshot create debian"); err != nil {
			return err
		}
		if err := alternate(builds, 1, func(s *system, _ int) error { return s.running[0].startPauseProbe(ctx) }); err != nil {
			return err
		}
		return alternate(builds, freezeRuns, func(s *system, _ int) error {
			unix.Sync()
			pause, took, err := s.running[0].longestPause(ctx, "snapshot", "create", "debian")
			if err == nil {
				s.results.durations(rowSnapshotFreeze, pause)
				s.results.durations(rowRunningSnapshot, took)
			}
			return err
		})
	})
}

// startPauseProbe starts the container debian with pauseProbe as its init.
func (m *member) startPauseProbe(ctx context.Context) error {
	if _, err := m.incus(ctx, "", "file", "delete", "debian/usr/sbin/init"); err != nil {
		return err
	}
	if _, err := m.incus(ctx, pauseProbe, "file", "push", "--mode", "0755", "-", "debian/usr/sbin/init"); err != nil {
		return err
	}
	_, err := m.incus(ctx, "", "start", "debian")
	return err
}

// longestPause runs a client command. The pause is measured inside the container, and so includes any wait for a CPU.
func (m *member) longestPause(ctx context.Context, args ...string) (pause, took time.Duration, err error) {
	const reset = ": >/root/log; : >/data/log; sleep 1; : >/dev/pauses" // the container keeps its size
	if _, err := m.incus(ctx, "", "exec", "debian", "--", "sh", "-c", reset); err != nil {
		return 0, 0, err
	}
	started := time.Now()
	if _, err := m.incus(ctx, "", args...); err != nil {
		return 0, 0, err
	}
	took = time.Since(started)
	longest, err := m.incus(ctx, "", "exec", "debian", "--", "sh", "-ec", "test -p /dev/idle; sort -n /dev/pauses | tail -n 1")
	if err != nil || longest == "" {
		return 5 * time.Millisecond, took, err // the probe's resolution
	}
	if pause, err = time.ParseDuration(longest + "us"); err != nil {
		return 0, 0, fmt.Errorf("read the pauses: %w", err)
	}
	return pause, took, nil
}
