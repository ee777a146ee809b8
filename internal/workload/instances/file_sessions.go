package instances

import (
	"context"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
)

// sessionGrace is how long a clone waits for file sessions to end. A client's last one may outlive its command.
const sessionGrace = 2 * time.Second

// fileSessions has the SFTP sessions that run outside a container, which neither a freeze nor a stop of the container affects.
//
// Such a session holds two locks. The Shared one keeps its root volume from being replaced, after which its writes would be lost.
// The Write one keeps it apart from clones: a dir pool may clone by path, so the session could redirect the clone to files of the host.
type fileSessions struct{ locks lock.Table }

// open returns the session that connect starts, and lets closeAll close it unless it runs inside the container. It waits while
// closeAll is in effect.
func (s *fileSessions) open(
	ctx context.Context, id string, connect func(context.Context) (session io.ReadWriteCloser, isInside bool, err error),
) (io.ReadWriteCloser, error) {
	interrupted, interrupt := context.WithCancel(context.Background())
	leave, err := s.locks.Wait(ctx, id, lock.Request{Mode: lock.Shared, Interrupt: interrupt})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(interrupted, func() { // connect may be waiting for a keepOut of the same replacement
		cancel(api.Errorf(api.Conflict, "The root volume of the instance is being replaced").WithHint("try again"))
	})()
	session, isInside, err := connect(ctx)
	if err != nil || isInside {
		leave()
		return session, err
	}
	counted := countedSession{session, leave}
	context.AfterFunc(interrupted, func() { counted.Close() })
	return counted, nil
}

// closeAll closes the sessions of an instance, waits for their end, and delays new ones until admit is called.
func (s *fileSessions) closeAll(ctx context.Context, id string) (admit func(), err error) {
	stuck := api.Errorf(api.Conflict, "A file session of the instance has not ended within %v", cleanupTimeout).
		WithHint("check the disk of its pool, and try again")
	ctx, cancel := context.WithTimeoutCause(ctx, cleanupTimeout, stuck)
	defer cancel()
	return s.locks.Wait(ctx, id, lock.Request{Mode: lock.Exclusive, Preempt: true})
}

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
