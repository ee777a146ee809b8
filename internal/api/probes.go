package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"incusd/api"
)

// These are the paths that load balancers ask. They need no certificate, and their answer is one word.
const (
	pathAlive    = "/healthz"
	pathWritable = "/readyz"
)

// writableFor is for how long one answer of the leader serves all who ask, so that untrusted clients cannot keep it busy.
const writableFor = 250 * time.Millisecond

// writable is the last verdict on whether this member can make changes.
type writable struct {
	lock   chan struct{} // has a value while somebody uses the other fields
	at     time.Time
	reason api.Reason
}

// aliveGet answers as long as the daemon does: GET /healthz.
func (s *Server) aliveGet(*call) (reply, error) { return s.verdict(""), nil }

// writableGet says whether changes can be made through this member: GET /readyz. It answers within readyTime.
func (s *Server) writableGet(*call) (reply, error) {
	if s.cfg.Daemon.Stopping() {
		return s.verdict(api.ShuttingDown), nil
	}
	last := &s.writable
	last.lock <- struct{}{}
	defer func() { <-last.lock }()
	if time.Since(last.at) >= writableFor {
		ctx, cancel := context.WithTimeout(s.closing, readyTime) // a caller who leaves must not spoil the verdict
		defer cancel()
		_, err := s.cfg.Store.Read(ctx)
		last.at, last.reason = time.Now(), reasonOf(err)
	}
	return s.verdict(last.reason), nil
}

// verdict answers "ok", or 503 with a reason code. The text of an error would name members.
func (s *Server) verdict(reason api.Reason) reply {
	return reply{serve: func(w http.ResponseWriter, _ *http.Request) {
		s.limitAnswer(w)
		w.Header().Set("Cache-Control", "no-store")
		if reason != "" {
			http.Error(w, string(reason), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}}
}
