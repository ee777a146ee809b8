package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// oneByOne calls f n times in sequence, and returns how long each call took.
func oneByOne(n int, f func(i int) error) ([]time.Duration, error) {
	samples := make([]time.Duration, 0, n)
	for i := range n {
		started := time.Now()
		if err := f(i); err != nil {
			return samples, err
		}
		samples = append(samples, time.Since(started))
	}
	return samples, nil
}

// manyTimes calls f once for each number below n, from several clients at once. The first error ends it.
func manyTimes(n, clients int, f func(i int) error) error {
	var next atomic.Int64
	failed := make(chan error, clients)
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				if err := f(int(i)); err != nil {
					failed <- err
					next.Store(int64(n))
					return
				}
			}
		})
	}
	wg.Wait()
	close(failed)
	return <-failed
}

// loadResult is the outcome of concurrent calls.
type loadResult struct {
	took      time.Duration
	latencies []time.Duration
}

// underLoad lets clients call f for the duration, each one call after the other. The
// first error ends it.
func underLoad(ctx context.Context, clients int, duration time.Duration, f func(client, i int) error) (loadResult, error) {
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		first   error
		started = time.Now()
		result  loadResult
	)
	for client := range clients {
		wg.Go(func() {
			var own []time.Duration
			var err error
			for i := 0; ctx.Err() == nil && err == nil; i++ {
				callStarted := time.Now()
				if err = f(client, i); err == nil {
					own = append(own, time.Since(callStarted))
				}
			}
			mu.Lock()
			defer mu.Unlock()
			result.latencies = append(result.latencies, own...)
			if err != nil && first == nil {
				first = err
				cancel()
			}
		})
	}
	wg.Wait()
	result.took = time.Since(started)
	return result, first
}
