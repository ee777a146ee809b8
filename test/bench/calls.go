package main

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"sync/atomic"
	"time"
)

// turns is the number of parts into which each system's calls are split, to alternate with the other systems.
const turns = 6

// An endpoint is one API call on one member of a cluster.
type endpoint struct {
	results *column
	// pids are the processes of the whole cluster.
	pids []int
	// call makes the call. i is different each time.
	call func(client, i int) error
}

func (e endpoint) String() string { return e.results.name }

// endpoints returns call on the leader, and on a follower, of each system.
func (b *bench) endpoints(ctx context.Context, call func(m *member, client, i int) error) (leaders, followers []endpoint, err error) {
	err = b.each(func(s *system) error {
		leader, others, err := s.leader(ctx)
		if err != nil {
			return err
		}
		at := func(m *member) endpoint {
			return endpoint{s.results, s.pids(), func(client, i int) error { return call(m, client, i) }}
		}
		leaders, followers = append(leaders, at(leader)), append(followers, at(others[0]))
		return nil
	})
	return leaders, followers, err
}

// tokens measures the creation of join tokens.
func (b *bench) tokens(ctx context.Context) error {
	leaders, followers, err := b.endpoints(ctx, func(m *member, client, i int) error {
		// A name has one live token, so that the cluster's limit of live tokens is not reached.
		return m.api.token(ctx, fmt.Sprintf("bench-%d-%d", client, i%100))
	})
	if err != nil {
		return err
	}
	return b.compare(ctx, "token", leaders, followers)
}

// lists measures reads of the member list, which are linearizable.
func (b *bench) lists(ctx context.Context) error {
	leaders, followers, err := b.endpoints(ctx, func(m *member, _, _ int) error { return m.api.get(ctx, membersPath, nil) })
	if err != nil {
		return err
	}
	return b.compare(ctx, "member list", leaders, followers)
}

func writeKey(client int) string { return fmt.Sprintf("user.bench.%d", client) }

// writes measures changes of the cluster's configuration, and puts through etcd's JSON gateway.
func (b *bench) writes(ctx context.Context) error {
	leaders, followers, err := b.endpoints(ctx, func(m *member, client, i int) error {
		return m.api.setConfig(ctx, writeKey(client), strconv.Itoa(i))
	})
	if err != nil {
		return err
	}
	if _, err := exec.LookPath("etcd"); err != nil {
		b.etcd.note("not measured, because it is not in PATH (Debian package etcd-server).")
	} else {
		peers, err := b.startEtcd(ctx)
		defer stopEtcd(peers)
		if err != nil {
			return err
		}
		leader, follower, err := etcdWrites(ctx, peers, b.etcd)
		if err != nil {
			return err
		}
		leaders, followers = append(leaders, leader), append(followers, follower)
	}
	if err := b.compare(ctx, "configuration write", leaders, followers); err != nil {
		return err
	}
	return alternate(leaders, 1, func(e endpoint, _ int) error { return e.results.memory("resident memory, after writes", e.pids...) })
}

// compare measures the latency of sequential calls, and the throughput and CPU time of concurrent ones.
func (b *bench) compare(ctx context.Context, name string, leaders, followers []endpoint) error {
	var calls atomic.Int64
	measure := func(row string) func(endpoint, int) error {
		return func(e endpoint, _ int) error {
			call := func(client, _ int) error { return e.call(client, int(calls.Add(1))) }
			samples, err := oneByOne(max(b.calls/turns, 1), func(i int) error { return call(0, i) })
			if err != nil {
				return err
			}
			e.results.durations(row, samples...)

			before, err := totalCPU(e.pids...)
			if err != nil {
				return err
			}
			load, err := underLoad(ctx, b.clients, b.load/turns, call)
			if err != nil {
				return err
			}
			after, err := totalCPU(e.pids...)
			if err != nil {
				return err
			}
			e.results.rate(row+", concurrent", load)
			e.results.durations(row+", concurrent: CPU per call", (after-before)/time.Duration(max(len(load.latencies), 1)))
			return nil
		}
	}
	if err := alternate(leaders, turns, measure(name+", leader")); err != nil {
		return err
	}
	return alternate(followers, turns, measure(name+", follower"))
}
