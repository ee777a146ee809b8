package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"
)

// together is how many servers form a cluster in the comparison of the two ways.
const together = 10

// formTogether measures how long servers that run already need to become one cluster: with one file for all of them, and
// with a join token for each, one after the other.
func (s *system) formTogether(ctx context.Context) error {
	var atOnce, inTurn []time.Duration
	for round := range min(s.rounds, 3) {
		took, err := s.formAtOnce(ctx, fmt.Sprintf("atonce%d", round))
		if err != nil {
			return err
		}
		s.stopAll()
		atOnce = append(atOnce, took)
		f, err := s.form(ctx, fmt.Sprintf("inturn%d", round), together)
		if err != nil {
			return err
		}
		s.stopAll()
		sum := f.bootstrap
		for _, step := range append(f.adds, f.joins...) {
			sum += step
		}
		inTurn = append(inTurn, sum)
	}
	s.results.durations("ten servers at once (incus cluster form)", atOnce...)
	s.results.durations("ten servers, one token at a time", inTurn...)
	return nil
}

// formAtOnce starts servers, gives all of them the same file at the same time, and waits until they are one cluster.
func (s *system) formAtOnce(ctx context.Context, dir string) (time.Duration, error) {
	var all []*member
	var systems strings.Builder
	for i := range together {
		m, err := s.newMember(dir, fmt.Sprintf("m%d", i+1))
		if err != nil {
			return 0, err
		}
		if _, err := m.start(ctx); err != nil {
			return 0, err
		}
		all = append(all, m)
		fmt.Fprintf(&systems, "- {name: %s, address: %q}\n", m.name, m.address)
	}
	host, _, err := net.SplitHostPort(all[0].address)
	if err != nil {
		return 0, err
	}
	file := fmt.Sprintf("initiator: m1\ninitiator_address: %s\nsession_passphrase: maple orbit violin cactus\nsystems:\n%s", host, &systems)
	errs := make([]error, len(all))
	var forming sync.WaitGroup
	started := time.Now()
	for i, m := range all {
		forming.Go(func() { _, errs[i] = m.incus(ctx, file, "cluster", "form", "--name", m.name, "--preseed") })
	}
	forming.Wait()
	return time.Since(started), errors.Join(errs...)
}
