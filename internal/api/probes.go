package api

import (
	"fmt"
	"net/http"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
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
	lock   lock.Mutex // guards the other fields
	at     time.Time
	reason api.Reason
}

// aliveGet answers as long as the daemon does: GET /healthz.
func (s *Server) aliveGet(*call) (reply, error) { return s.verdict(""), nil }

// writableGet says whether changes can be made through this member: GET /readyz.
func (s *Server) writableGet(*call) (reply, error) { return s.verdict(s.whyNotWritable()), nil }

// whyNotWritable returns why no change can be made through this member; "" if one can. It blocks like Store.Writable.
func (s *Server) whyNotWritable() api.Reason {
	if s.cfg.Daemon.Stopping() {
		return api.ShuttingDown
	}
	last := &s.writable
	defer last.lock.Lock("")()
	if time.Since(last.at) >= writableFor {
		err := s.cfg.Store.Writable(s.closing) // a caller who leaves must not spoil the verdict
		last.at, last.reason = time.Now(), reasonOf(err)
	}
	return last.reason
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
