package replication

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"incusd/internal/base/allowance"
	"incusd/internal/peer"
	"incusd/internal/workload/entities"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// Storage manages the volumes and checkpoints in this member's pools; *storage.Manager implements it.
type Storage interface {
	NeedsFreeze(p storage.Pool, v storage.Volume) bool
	Send(ctx context.Context, conn io.ReadWriteCloser, out storage.Outgoing) (storage.Round, error)
	Receive(ctx context.Context, conn io.ReadWriteCloser, in storage.Incoming) (storage.Round, error)
	Scrub(ctx context.Context, conn io.ReadWriteCloser, scrub storage.Scrub) (complete bool, err error)
	ActivateCheckpoint(ctx context.Context, p storage.Pool, chain string, round uint64, v storage.Volume) error
	SeedChain(ctx context.Context, p storage.Pool, chain string, v storage.Volume, consume bool) error
	ReadChain(ctx context.Context, p storage.Pool, chain string) (storage.Chain, error)
	MarkRound(ctx context.Context, p storage.Pool, chain string, round uint64) error
	ForgetRound(p storage.Pool, chain string) error
	IsRolledBack(ctx context.Context, p storage.Pool, chain string) (bool, error)
	CreateVolume(ctx context.Context, p storage.Pool, v storage.Volume, fill storage.Filler) error
	CloneVolume(ctx context.Context, p storage.Pool, from, to storage.Volume) error
	DeleteCheckpoints(ctx context.Context, p storage.Pool, chain string, keep uint64) error
	CheckSpace(ctx context.Context, p storage.Pool) error
	HasVolume(ctx context.Context, p storage.Pool, v storage.Volume) (bool, error)
	UpdateVolume(ctx context.Context, p storage.Pool, before, next storage.Volume) error
	SwapVolume(ctx context.Context, p storage.Pool, v storage.Volume, spareName string) error
	DeleteSpare(ctx context.Context, p storage.Pool, v storage.Volume, spareName string) error
	ResizeVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
	DeleteVolume(ctx context.Context, p storage.Pool, v storage.Volume) error
	DeleteSnapshots(ctx context.Context, p storage.Pool, ids []string) error
}

// Instances manages this member's containers; *instances.Containers implements it.
type Instances interface {
	// Quiesce keeps an instance's container from writing until resume is called.
	Quiesce(ctx context.Context, id string) (resume func(), err error)
	// CheckTakeover reports why this host could not start another member's instance.
	CheckTakeover(view *state.View, id string) error
	// MemoryUsage returns the bytes that an instance's container uses without the page cache.
	MemoryUsage(id string) int64
	// RemoveDeparted kills the container of another member's instance, and removes its runtime files.
	RemoveDeparted(ctx context.Context, id string) error
}

// Config has the dependencies of Replicas and of their Service. All are required.
type Config struct {
	controller.Env
	Storage Storage
	Volumes *entities.Service
	// Pool returns a storage pool with this member's configuration.
	Pool func(name string) (storage.Pool, error)
	// Memory measures the memory of this host.
	Memory func() (api.ResourcesMemory, error)
	Peer   peer.Transports
	// LANObstacle returns why this host could not serve the floating addresses of an instance; "" if it could.
	LANObstacle func(view *state.View, r *state.Replication) string
}

// Failpoints. Each is named after the step that precedes it.
const (
	PointReceived    = "replica.received"    // on the holder: a round is on disk, and not committed
	PointCommitted   = "replica.committed"   // on the holder: the older checkpoints still exist
	PointSent        = "replica.sent"        // on the owner: it has seen the commit, and its older checkpoints still exist
	PointDamaged     = "replica.damaged"     // on the owner: a difference is recorded, and not repaired
	PointKept        = "replica.kept"        // on the holder: one more volume of a diverged copy exists
	PointActivated   = "replica.activated"   // on the new owner: one more volume exists
	PointRenamed     = "replica.renamed"     // on the new owner: one more custom volume has its name
	PointSetAside    = "replica.set-aside"   // on the former owner: one more volume has been renamed
	PointDeactivated = "replica.deactivated" // after an undone takeover: one more of its volumes is removed
	PointCleaned     = "replica.cleaned"     // on any member: data are deleted, and that is not reported
)

// Limits on the concurrent rounds that a member sends. The classes are separate, so that neither full transfers nor tenants
// delay the other rounds.
const (
	maxRounds           = 4
	maxFirstRounds      = 2
	maxRestrictedRounds = 2
)

// Replicas are the checkpoints on this member, with the operations that the runner of an instance needs. They never call a
// runner, so package instances can depend on them, and the Service on package instances.
type Replicas struct {
	cfg   Config
	locks locks
	// reports carries the results of rounds to Service.Run, which commits them.
	reports chan report
}

// NewReplicas returns the Replicas of this member. Activate cannot report a failure until their Service runs.
func NewReplicas(cfg Config) *Replicas {
	return &Replicas{cfg: cfg, reports: make(chan report)}
}

// A Service carries out this member's part of all replications.
type Service struct {
	*Replicas
	instances Instances
	wake      controller.Signal
	freezes   freezes
	started   time.Time
	// Each class of rounds has its own limit.
	rounds, firstRounds, restrictedRounds *allowance.Limiter
	// scrubs admits one verification in the background at a time.
	scrubs *allowance.Limiter

	refusals refusals
	// firstRoundTicks counts the reports of progress by the rounds that a receiver awaits.
	firstRoundTicks atomic.Uint64

	mu sync.Mutex
	// space has the latest check of each pool, and failures the failed rounds, by instance ID.
	space    map[string]*spaceCheck
	failures map[string]roundFailure
	// check is the latest check of the host.
	check *hostCheck
	// synced is when the latest requested round of each instance in a restricted project has begun.
	synced map[string]time.Time
}

// New returns a Service. No round completes until Run is called.
func New(replicas *Replicas, instances Instances) *Service {
	return &Service{
		Replicas:         replicas,
		instances:        instances,
		started:          replicas.cfg.Now(),
		wake:             controller.NewSignal(),
		rounds:           &allowance.Limiter{Total: maxRounds},
		firstRounds:      &allowance.Limiter{Total: maxFirstRounds},
		restrictedRounds: &allowance.Limiter{Total: maxRestrictedRounds},
		scrubs:           &allowance.Limiter{Total: 1},
		space:            map[string]*spaceCheck{},
		failures:         map[string]roundFailure{},
		synced:           map[string]time.Time{},
	}
}

// await blocks until done accepts the local state, and reports whether that was within timeout and before ctx ended.
func (s *Service) await(ctx context.Context, timeout time.Duration, done func(*state.View) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.cfg.Await(ctx, controller.AllTables, done)
}

func isOnline(view *state.View, member string) bool {
	m, ok := view.Member(member)
	return ok && !m.Offline && m.Fenced == 0
}

// volumeOf returns an instance's root volume or a custom volume as its row describes it; false if the row is gone.
func volumeOf(view *state.View, parent string) (storage.Volume, bool) {
	p, ok := view.Subject(parent)
	if p.Instance == nil {
		return storage.Volume{ID: parent, Project: p.Project, Name: p.Name, ContentType: api.VolumeFilesystem, Config: p.Config}, ok
	}
	_, devices := view.Expand(p.Instance)
	_, disk := state.RootDisk(devices)
	volume := storage.ContainerVolume(p.Instance.Root())
	volume.Config = map[string]string{"size": disk["size"]}
	return volume, true
}

func volumeAt(place state.VolumePlace, config map[string]string) storage.Volume {
	if place.Root != "" {
		return storage.ContainerVolume(place.Root)
	}
	return storage.Volume{Project: place.Project, Name: place.Name, ContentType: api.VolumeFilesystem, Config: config}
}
