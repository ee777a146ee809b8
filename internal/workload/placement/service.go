package placement

import (
	"context"
	"sync"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// The calls that members serve to each other.
var (
	CapacityEndpoint = peer.Get[Capacity]("/internal/placement/capacity")
	// ObstacleEndpoint returns the result of Service.Obstacle.
	ObstacleEndpoint = peer.Post[[]*state.Instance, string]("/internal/placement/obstacle")
	// ReserveEndpoint lets the leader place a launch of a placement group, and returns the member's ID.
	ReserveEndpoint = peer.Post[Request, string]("/internal/placement/reserve")
	ReleaseEndpoint = peer.Post[Request, peer.None]("/internal/placement/release")
)

// Config is what a Service needs. All fields are required.
type Config struct {
	controller.Env
	Peer peer.Transports
	// Memory and PoolResources measure this host.
	Memory        func() (api.ResourcesMemory, error)
	PoolResources func(ctx context.Context, name string) (*api.ResourcesStoragePool, error)
	// CheckRunnable is that of instances.Containers.
	CheckRunnable func(view *state.View, i *state.Instance) error
}

// A Service places instances. Its methods may be called from any goroutine.
type Service struct {
	cfg       Config
	ctx       context.Context // of the measurements
	cancel    context.CancelFunc
	measuring sync.WaitGroup

	mu           sync.Mutex
	cache        map[string]*cacheEntry // by member ID
	reservations map[scopedName]reservation
}

// New returns a Service. The caller must close it.
func New(cfg Config) *Service {
	ctx, cancel := context.WithCancel(context.Background())
	return &Service{cfg: cfg, ctx: ctx, cancel: cancel, cache: map[string]*cacheEntry{}, reservations: map[scopedName]reservation{}}
}

// Close cancels the measurements in progress, and waits for them.
func (s *Service) Close() {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.measuring.Wait()
}
