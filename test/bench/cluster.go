package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"syscall"
	"time"
)

// formation forms new clusters and measures each step of that.
func (b *bench) formation(ctx context.Context) error {
	b.ours.results.note("The last member to join was number %d.", b.members)
	return alternate(b.systems, b.rounds, func(s *system, round int) error {
		defer s.stopAll()
		f, err := s.form(ctx, fmt.Sprintf("round%d", round), b.members)
		if err != nil {
			return err
		}
		s.results.durations("start to first response", f.starts...)
		s.results.durations("bootstrap (incus admin init)", f.bootstrap)
		s.results.durations("incus cluster add", f.adds...)
		s.results.durations("join, member 2 (incus admin init)", f.joins[0])
		s.results.durations("join, member 3", f.joins[1])
		s.results.durations("join, last member", f.joins[len(f.joins)-1])
		return nil
	})
}

// threeMembers forms the clusters that the following steps use.
func (b *bench) threeMembers(ctx context.Context) error {
	return b.each(func(s *system) error {
		if _, err := s.form(ctx, "three", 3); err != nil {
			return err
		}
		if err := s.settle(ctx); err != nil {
			return err
		}
		return s.results.memory("resident memory, idle", s.pids()...)
	})
}

func (b *bench) memoryAfterLoad(context.Context) error {
	return b.each(func(s *system) error { return s.results.memory("resident memory, after all load", s.pids()...) })
}

// failover measures how long a writer on a follower waits after the loss of the leader: first by SIGKILL, which closes
// the leader's connections, then by SIGSTOP, which leaves them open like a partition.
func (b *bench) failover(ctx context.Context) error {
	kill := func(m *member) error { m.kill(); return nil }
	start := func(m *member) error { _, err := m.start(ctx); return err }
	freeze := func(m *member) error { return m.signal(syscall.SIGSTOP) }
	thaw := func(m *member) error { return m.signal(syscall.SIGCONT) }
	return alternate(b.systems, b.failovers, func(s *system, round int) error {
		if err := s.failover(ctx, "failover: leader killed, to the next write", round, kill, start); err != nil || s.isIncus() {
			return err
		}
		return s.failover(ctx, "failover: leader frozen, to the next write", round, freeze, thaw)
	})
}

func (s *system) failover(ctx context.Context, row string, round int, fail, restore func(*member) error) error {
	leader, followers, err := s.leader(ctx)
	if err != nil {
		return err
	}
	started := time.Now()
	if err := fail(leader); err != nil {
		return err
	}
	if err := followers[round%len(followers)].nextWrite(ctx); err != nil {
		return err
	}
	s.results.durations(row, time.Since(started))
	if err := restore(leader); err != nil {
		return err
	}
	return s.settle(ctx)
}

// nextWrite writes through m until a write is acknowledged, for two minutes at most.
func (m *member) nextWrite(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var last error
	err := poll(ctx, 5*time.Millisecond, func() (bool, error) {
		// The value is new each time, because a write that changes nothing needs no quorum.
		last = m.api.trySetConfig(ctx, 20*time.Second, "user.failover", strconv.FormatInt(time.Now().UnixNano(), 10))
		return last == nil, nil
	})
	return errors.Join(err, last)
}

// restart kills a follower, waits until it is reported offline, and measures from its start until it is reported online.
func (s *system) restart(ctx context.Context, row string) error {
	leader, followers, err := s.leader(ctx)
	if err != nil {
		return err
	}
	// The lowest valid threshold, because that wait is not measured.
	if err := leader.api.setConfig(ctx, "cluster.offline_threshold", "11"); err != nil {
		return err
	}
	for i := range s.restarts {
		m := followers[i%len(followers)]
		m.kill()
		if err := leader.waitStatus(ctx, m.name, "Offline"); err != nil {
			return err
		}
		started := time.Now()
		if _, err := m.start(ctx); err != nil {
			return err
		}
		if err := leader.waitStatus(ctx, m.name, "Online"); err != nil {
			return err
		}
		s.results.durations(row, time.Since(started))
	}
	return nil
}
