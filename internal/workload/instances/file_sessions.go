package instances

import (
	"context"
	"io"
	"sync"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/workload/migration"
)

// sessionGrace is how long a clone waits for file sessions to end. A client's last one may outlive its command.
const sessionGrace = 2 * time.Second

// fileSessions keeps the SFTP sessions that run outside a container, and that freezing it therefore does not pause, apart from
// clones of its root volume. A pool without atomic snapshots clones by path, so such a session could redirect it to files of
// the host.
type fileSessions struct {
	mu sync.Mutex
	// users has the number of sessions by instance ID or, if it is negative, that of clones.
	users map[string]int
	// left is closed when a user leaves.
	left chan struct{}
}

// The kinds of users, as the sign of their count.
const (
	asSession = 1
	asClone   = -1
)

// enter waits until an instance has no user of the other kind. It fails only with the error of ctx.
func (f *fileSessions) enter(ctx context.Context, id string, kind int) (leave func(), err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users == nil {
		f.users, f.left = map[string]int{}, make(chan struct{})
	}
	for f.users[id]*kind < 0 {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		left := f.left
		f.mu.Unlock()
		select {
		case <-left:
		case <-ctx.Done():
		}
		f.mu.Lock()
	}
	f.users[id] += kind
	return sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.users[id] -= kind
		if f.users[id] == 0 {
			delete(f.users, id)
		}
		close(f.left)
		f.left = make(chan struct{})
	}), nil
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

// cloneRoot clones the root volume of a quiesced instance within its pool. While a file session can change that volume, it
// falls back to a stream, which cannot be redirected.
func (h *host) cloneRoot(ctx context.Context, id string, root rootVolume, target storage.Volume) error {
	volumes := h.cfg.Volumes
	if volumes.AtomicSnapshots(root.pool) {
		return volumes.CloneVolume(ctx, root.pool, root.volume, target)
	}
	if leave, err := h.keepOutSessions(ctx, id); err == nil {
		defer leave()
		return volumes.CloneVolume(ctx, root.pool, root.volume, target)
	}
	return migration.Local(ctx,
		func(ctx context.Context, conn io.ReadWriteCloser) error {
			_, err := volumes.Send(ctx, conn, storage.Outgoing{Sources: []storage.Source{{Pool: root.pool, Volume: root.volume}}})
			return err
		},
		func(ctx context.Context, conn io.ReadWriteCloser) error {
			_, err := volumes.Receive(ctx, conn, storage.Incoming{Targets: []storage.Target{{Pool: root.pool, Volume: target}}})
			return err
		})
}

// keepOutSessions delays new file sessions of an instance until leave is called. It fails if one stays open.
func (h *host) keepOutSessions(ctx context.Context, id string) (leave func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, sessionGrace)
	defer cancel()
	return h.sessions.enter(ctx, id, asClone)
}
