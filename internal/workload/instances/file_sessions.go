package instances

import (
	"context"
	"io"
	"time"

	"incusd/internal/lock"
)

// sessionGrace is how long a clone waits for file sessions to end. A client's last one may outlive its command.
const sessionGrace = 2 * time.Second

// A countedSession releases its lock in host.sessions when it is closed.
type countedSession struct {
	io.ReadWriteCloser
	leave func()
}

func (s countedSession) Close() error {
	defer s.leave()
	return s.ReadWriteCloser.Close()
}

// keepOutSessions delays new file sessions of an instance until leave is called. It fails if one stays open.
func (h *host) keepOutSessions(ctx context.Context, id string) (leave func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, sessionGrace)
	defer cancel()
	return h.sessions.Wait(ctx, id, lock.Request{Mode: lock.Quiesce})
}
