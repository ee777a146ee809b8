package main

import (
	"context"
	"time"
)

// scale forms a cluster of -size members, and measures the idle CPU time of its leader and of its newest member.
func (s *system) scale(ctx context.Context) error {
	started := time.Now()
	f, err := s.form(ctx, "scale", s.size)
	if err != nil {
		return err
	}
	s.results.note("%d members formed in %s; the last join took %s.", s.size, time.Since(started).Round(time.Second), short(f.joins[len(f.joins)-1]))
	if err := s.allOnline(ctx); err != nil {
		return err
	}
	leader, others, err := s.leader(ctx)
	if err != nil {
		return err
	}
	newest := others[len(others)-1]
	const span = 10 * time.Second
	before, err := cpuTimes(leader.cmd.Process.Pid, newest.cmd.Process.Pid)
	if err != nil {
		return err
	}
	select {
	case <-time.After(span):
	case <-ctx.Done():
		return ctx.Err()
	}
	after, err := cpuTimes(leader.cmd.Process.Pid, newest.cmd.Process.Pid)
	if err != nil {
		return err
	}
	idle := func(i int) time.Duration { return (after[i] - before[i]) / time.Duration(span/time.Second) }
	s.results.note("Idle, CPU time per second: leader %s (%s for each other member), the newest member %s.",
		short(idle(0)), short(idle(0)/time.Duration(s.size-1)), short(idle(1)))
	size, err := resident(leader.cmd.Process.Pid)
	if err != nil {
		return err
	}
	s.results.note("Resident memory of the leader: %.1f MiB.", float64(size)/(1<<20))
	began := time.Now()
	leader.kill()
	if err := newest.nextWrite(ctx); err != nil {
		return err
	}
	s.results.note("Leader killed, to the next write through the newest member: %s.", short(time.Since(began)))
	return nil
}
