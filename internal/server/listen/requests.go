package listen

import (
	"context"
	"net/http"
	"sync"
)

// Requests counts in-flight HTTP requests, so that a shutdown can drain them. Raft connections do not count. The zero
// value is ready to use.
type Requests struct {
	mu      sync.Mutex
	running int
	idle    chan struct{} // closed when no request is left; nil while nobody waits
}

// Track returns a handler that counts the requests of next.
func (r *Requests) Track(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.add(1)
		defer r.add(-1)
		next.ServeHTTP(w, req)
	})
}

func (r *Requests) add(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running += n
	if r.running == 0 && r.idle != nil {
		close(r.idle)
		r.idle = nil
	}
}

// Wait blocks until no request is in flight, or ctx ends. Only one caller may wait at a time.
func (r *Requests) Wait(ctx context.Context) error {
	r.mu.Lock()
	if r.running == 0 {
		r.mu.Unlock()
		return nil
	}
	idle := make(chan struct{})
	r.idle = idle
	r.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
