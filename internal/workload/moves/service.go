package moves

import (
	"context"
	"io"
	"sync"

	"incusd/internal/peer"
	"incusd/internal/workload/replication"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// Storage transfers and deletes the volumes in this member's pools; *storage.Manager implements it.
type Storage interface {
	CheckIntact(ctx context.Context, s storage.Source) error
	CheckAvailable(ctx context.Context, p storage.Pool) error
	Snapshots(ctx context.Context, p storage.Pool) ([]string, error)
	MountVolume(ctx context.Context, p storage.Pool, v storage.Volume) (path string, err error)
	VolumeUsage(ctx context.Context, p storage.Pool, v storage.Volume) (used, total int64, err error)
	CloneVolume(ctx context.Context, p storage.Pool, from, to storage.Volume) error
	VerifyClone(ctx context.Context, p storage.Pool, name string, from, to storage.Volume) error
	Send(ctx context.Context, conn io.ReadWriteCloser, out storage.Outgoing) (storage.Round, error)
	Receive(ctx context.Context, conn io.ReadWriteCloser, in storage.Incoming) (storage.Round, error)
	AtomicSnapshots(p storage.Pool) bool
	SeedChain(ctx context.Context, p storage.Pool, chain string, v storage.Volume, consume bool) error
	DeleteCheckpoints(ctx context.Context, p storage.Pool, chain string, keep uint64) error
	DiscardVolume(ctx context.Context, p storage.Pool, v storage.Volume) (purge func(), err error)
}

// Pools inspects this member's pools; *storage.Manager implements it.
type Pools interface {
	PoolResources(ctx context.Context, p storage.Pool) (*api.ResourcesStoragePool, error)
	CheckVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
}

// Instances manages this member's containers; *instances.Containers implements it.
type Instances interface {
	// CheckArrival rejects an instance that could not run on this host. after is the state after the switch.
	CheckArrival(before, after *state.View, id string) error
	// Arrive proposes the switch of a move, and starts the container if it should run.
	Arrive(ctx context.Context, m *state.Move, generation uint64) error
	// VolumeUsers returns the instances whose containers may have a custom volume mounted.
	VolumeUsers(view *state.View, volume *state.Entity) ([]*state.Instance, error)
	// RemoveDeparted removes the runtime files of an instance unless this member owns it.
	RemoveDeparted(ctx context.Context, id string) error
}

// Records stores the departure marks; *localstore.Store implements it.
type Records interface {
	Departures() (map[string][]string, error)
	// SetDeparture returns when the mark is on disk. No instances delete it.
	SetDeparture(move string, instances []string) error
}

// Config has the dependencies of a Service. All are required.
type Config struct {
	controller.Env
	Storage    Storage
	Pools      Pools
	Departures *Departures
	Replicas   *replication.Service
	Locks      *lock.Volumes
	Instances  Instances
	// Pool returns a storage pool with this member's configuration.
	Pool func(name string) (storage.Pool, error)
	Peer peer.Transports
	// RecordVolume updates this member's record of a custom volume from its row, which may be another member's or gone.
	RecordVolume func(view *state.View, id string) error
	// HasBackups reports whether this member stores backups of an instance or a custom volume.
	HasBackups func(id string) bool
	// Needed returns the setting of this server that names a custom volume of the default project, or "".
	Needed func(pool, volume string) (setting string)
	// CheckLAN refuses an instance of another member whose floating addresses this host cannot serve.
	CheckLAN func(ctx context.Context, view *state.View, instance, owner string) error
	// SnapshotsInUse reports whether a request reads the snapshots of an instance or a custom volume.
	SnapshotsInUse func(id string) bool
}

// Failpoints. Each is named after the step that precedes it.
const (
	PointRecorded  = "move.recorded"  // on the source: the row exists
	PointPrecopied = "move.precopied" // on the source: the container still runs
	PointStopped   = "move.stopped"   // on the source: nothing writes to the volumes
	PointReceived  = "move.received"  // on the target: the last round is on disk
	PointSent      = "move.sent"      // on the source: it knows that
	PointPrepared  = "move.prepared"  // on the target: it is about to propose the switch
	PointSwitched  = "move.switched"  // on the target: it is the owner
	PointStarted   = "move.started"   // on the target: the container runs, and the move is not finished yet
	PointFailed    = "move.failed"    // on the target: the start has failed, and is not rolled back yet
	PointEnded     = "move.ended"     // on both: the leftovers are about to be deleted
	PointCleaned   = "move.cleaned"   // on both: only the row is left
)

// A Service carries out this member's part of all moves.
type Service struct {
	cfg    Config
	wake   controller.Signal
	purges chan func() // for Run
	// writing orders the rounds that this member receives for a move before its cleanup.
	writing lock.Mutex

	// driven has the moves that a request of this daemon drives.
	driven lock.Map[bool]

	mu sync.Mutex
	// retentions is by the ID of a move, until its cleanup.
	retentions map[string]*storage.Retention
}

// New returns a Service. It cleans up nothing until Run is called.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, wake: controller.NewSignal(), purges: make(chan func(), queuedPurges),
		retentions: map[string]*storage.Retention{},
	}
}

func isOnline(view *state.View, member string) bool {
	m, ok := view.Member(member)
	return ok && !m.Offline
}
