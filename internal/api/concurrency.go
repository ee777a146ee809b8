package api

import (
	"context"
	"sync"
)

// concurrencyLimiter limits concurrent callers, in total and per source.
type concurrencyLimiter struct {
	perSource, maxTotal int

	mu     sync.Mutex
	all    int
	source map[string]int
	left   chan struct{} // closed when a caller leaves
}

func newConcurrencyLimiter(perSource, maxTotal int) *concurrencyLimiter {
	return &concurrencyLimiter{perSource: perSource, maxTotal: maxTotal, source: make(map[string]int), left: make(chan struct{})}
}

// enter takes a slot if one is free.
func (t *concurrencyLimiter) enter(source string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.take(source)
}

func (t *concurrencyLimiter) take(source string) bool {
	if t.all >= t.maxTotal || t.source[source] >= t.perSource {
		return false
	}
	t.all++
	t.source[source]++
	return true
}

func (t *concurrencyLimiter) leave(source string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all--
	t.source[source]--
	if t.source[source] == 0 {
		delete(t.source, source)
	}
	close(t.left)
	t.left = make(chan struct{})
}

// wait blocks until it can take a slot. It returns false when ctx ends first.
func (t *concurrencyLimiter) wait(ctx context.Context, source string) bool {
	for {
		t.mu.Lock()
		entered, left := t.take(source), t.left
		t.mu.Unlock()
		if entered {
			return true
		}
		select {
		case <-left:
		case <-ctx.Done():
			return false
		}
	}
}
