package instances

import (
	"context"
	"io"
	"time"

	"incusd/internal/lock"
)

// sessionGrace is how long a clone waits for file sessions to end. A client's last one may outlive its command.
const sessionGrace = 2 * time.Second

// fileSessions keeps SFTP sessions apart from clones of an instance's root volume. It has the sessions that run outside a container,
// which freezing the container does not pause. A dir pool may clone by path, so such a session could redirect the clone to files of
// the host.
type fileSessions struct{ locks lock.Table }

// enter counts a session of an instance until leave is called. It waits while keepOut is in effect.
func (s *fileSessions) enter(ctx context.Context, id string) (leave func(), err error) {
	return s.locks.Wait(ctx, id, lock.Request{Mode: lock.Write})
}

// keepOut delays new sessions of an instance until admit is called. It fails if one stays open.
func (s *fileSessions) keepOut(ctx context.Context, id string) (admit func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, sessionGrace)
	defer cancel()
	return s.locks.Wait(ctx, id, lock.Request{Mode: lock.Quiesce})
}

// A countedSession leaves fileSessions when it is closed.
type countedSession struct {
	io.ReadWriteCloser
	leave func()
}

func (s countedSession) Close() error {
	defer s.leave()
	return s.ReadWriteCloser.Close()
}
