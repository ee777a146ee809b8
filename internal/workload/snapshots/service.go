package snapshots

import (
	"context"
	"sync"
	"time"

	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
)

// cleanupTimeout bounds each step of the background loop, and the cleanup after a request whose context may have ended.
const cleanupTimeout = 5 * time.Minute

// Volumes lists and deletes snapshots in this member's pools; *storage.Manager implements it.
type Volumes interface {
	Snapshots(ctx context.Context, p storage.Pool) ([]string, error)
	DeleteSnapshots(ctx context.Context, p storage.Pool, ids []string) error
}

// Config has the dependencies of a Service. All are required.
type Config struct {
	controller.Env
	Volumes Volumes
	// Pool returns a storage pool with this member's configuration.
	Pool func(name string) (storage.Pool, error)
	// OnPurge deletes the other dependents of a parent whose snapshots have been purged.
	OnPurge func(ctx context.Context, parent string) error
}

// Failpoints. Each is named after the step that precedes it.
const (
	PointRecorded       = "snapshot.recorded"        // the row exists
	PointWritten        = "snapshot.written"         // the data is complete
	PointDeleteRecorded = "snapshot.delete-recorded" // the name is free
	PointDataDeleted    = "snapshot.data-deleted"    // only the row is left
)

// A Service manages the snapshots of this member.
type Service struct {
	cfg  Config
	wake controller.Signal
	// pins has a shared lock, by parent, for each request that reads or writes its snapshots.
	pins lock.Table

	mu sync.Mutex
	// runs has the parents whose scheduled run is in progress or has failed.
	runs map[string]run
	// synced is set by the first linearizable read. Until then, the local view may lack what the previous daemon has left.
	synced bool
}

// New returns a Service. It schedules nothing until Run is called.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, wake: controller.NewSignal(), runs: map[string]run{}}
}

// Pin keeps the data of a parent's snapshots until release is called. It protects those that a later linearizable read
// returns. Their deletion is still recorded, and is finished after the release.
func (s *Service) Pin(parent string) (release func()) {
	unlock, _ := s.pins.Wait(context.Background(), parent, lock.Request{Mode: lock.Shared}) // nothing conflicts with it
	return func() {
		unlock()
		if len(s.cfg.Store.Local().UnsettledSnapshots(parent)) > 0 {
			s.Trigger()
		}
	}
}

// Pinned reports whether a request reads or writes a parent's snapshots.
func (s *Service) Pinned(parent string) bool { return s.pins.InUse(parent) }

// Trigger makes Run look for work. It does not block.
func (s *Service) Trigger() { s.wake.Notify() }

// now returns the time in the host's zone, which schedules and patterns refer to.
func (s *Service) now() time.Time { return s.cfg.Now().Local() }
