package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"incusd/internal/host/fence"
)

const (
	// protectedContainers is the number of containers that fail over.
	protectedContainers = 30
	// probeInterval is the resolution of the measurement.
	probeInterval = 100 * time.Millisecond

	rowFirstTakeover = "30 containers of a dead member, btrfs: to the first reply"
	rowLastTakeover  = "30 containers of a dead member, btrfs: to the last reply"
)

// takeover kills the leader with its protected containers, and measures until they reply at their addresses on an overlay.
// The other two members have the replicas, and one of them runs the client.
func (s *system) takeover(ctx context.Context) error {
	err := containerSupport()
	if err == nil {
		err = fence.Check()
	}
	if err != nil {
		s.results.note("Container failover was not measured: %s.", err)
		return nil
	}
	s.stopAll()
	var l lan
	defer l.close()
	defer s.cleanUp()
	if err := s.formOverlay(ctx, &l, "takeover", 3); err != nil {
		return err
	}
	owner, survivor := s.running[0], s.running[1]
	if err := owner.runAll(ctx, s.btrfsCommands()); err != nil {
		return err
	}
	client, err := survivor.launchGuest(ctx, &l, "client")
	if err != nil {
		return err
	}
	guests := make([]guest, protectedContainers)
	for n := range guests {
		guests[n], err = owner.launchGuest(ctx, &l, fmt.Sprint("c", n), "-s", "btrfs", "-c", "replication.interval=1m", "-c", "replication.failover=auto")
		if err != nil {
			return err
		}
	}
	if err := owner.awaitProtected(ctx); err != nil {
		return err
	}
	if _, err := client.awaitReplies(ctx, guests); err != nil {
		return err
	}

	died, err := owner.powerOff(ctx)
	var replies []time.Time
	if err == nil {
		replies, err = client.awaitReplies(ctx, guests)
	}
	if err == nil {
		s.results.durations(rowFirstTakeover, slices.MinFunc(replies, time.Time.Compare).Sub(died))
		s.results.durations(rowLastTakeover, slices.MaxFunc(replies, time.Time.Compare).Sub(died))
	}
	return errors.Join(err, owner.powerOn(ctx))
}

// awaitProtected waits until all replicated containers are protected.
func (m *member) awaitProtected(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var states string
	err := poll(ctx, 500*time.Millisecond, func() (_ bool, err error) {
		states, err = m.incus(ctx, "", "replica", "list", "-f", "csv", "-c", "nfm")
		return strings.Count(states, ",PROTECTED") == protectedContainers, err
	})
	if err != nil {
		return fmt.Errorf("wait until all containers are protected: %w\n%s", err, states)
	}
	return nil
}

// awaitReplies probes all guests from g, and returns the time of each one's first reply.
func (g guest) awaitReplies(ctx context.Context, guests []guest) ([]time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	replies := make([]time.Time, len(guests))
	return replies, manyTimes(len(guests), len(guests), func(n int) error {
		err := g.run(func() error {
			return poll(ctx, probeInterval, func() (bool, error) {
				_, err := net.DialTimeout("tcp", guests[n].address+":9", probeInterval)
				return errors.Is(err, syscall.ECONNREFUSED), nil
			})
		})
		if replies[n] = time.Now(); err != nil {
			return fmt.Errorf("wait for a reply from %s: %w", guests[n].address, err)
		}
		return nil
	})
}

// powerOff disconnects the host of m, kills its daemon, guard and containers, and returns when that began.
func (m *member) powerOff(ctx context.Context) (time.Time, error) {
	inits, err := m.incus(ctx, "", "list", "location="+m.name, "-f", "csv", "-c", "p")
	if err != nil {
		return time.Time{}, err
	}
	pids := append(strings.Fields(inits), m.guards()...)
	begun := time.Now()
	err = m.host.sh("ip link set eth0 down")
	m.kill()
	for _, field := range pids {
		pid, failed := strconv.Atoi(field)
		if failed == nil {
			failed = syscall.Kill(pid, syscall.SIGKILL)
		}
		err = errors.Join(err, failed)
	}
	return begun, err
}

// powerOn restarts m after powerOff, and discards its diverged copies, which would keep the pool from being deleted. It does
// so even if ctx has ended.
func (m *member) powerOn(ctx context.Context) error {
	if m.daemon != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Minute)
	defer cancel()
	if err := m.host.sh("ip link set eth0 up"); err != nil {
		return err
	}
	if err := m.host.run(func() error { _, err := m.start(ctx); return err }); err != nil {
		return err
	}
	if err := m.system.settle(ctx); err != nil {
		return err
	}
	return poll(ctx, 500*time.Millisecond, func() (bool, error) {
		copies, err := m.incus(ctx, "", "replica", "diverged", "list", "-f", "csv", "-c", "ia")
		for line := range strings.FieldsSeq(copies) {
			if id, available := strings.CutSuffix(line, ",YES"); available && err == nil {
				_, err = m.incus(ctx, "", "replica", "diverged", "discard", "--yes", id)
			}
		}
		return copies == "", err
	})
}

// guards returns the PIDs of the failover guards of m.
func (m *member) guards() (pids []string) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, file := range files {
		args, _ := os.ReadFile(file) // the process may have exited
		if bytes.HasPrefix(args, []byte("incusd\x00failover-guard\x00"+m.dir+"/")) {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}
