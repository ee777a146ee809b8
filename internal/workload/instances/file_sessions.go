package instances

import (
	"context"
	"io"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/lock"
	"incusd/internal/workload/migration"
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
	return h.sessions.Wait(ctx, id, lock.Request{Mode: lock.Quiesce})
}
