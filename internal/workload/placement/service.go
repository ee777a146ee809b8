package placement

import (
	"context"
	"net/http"
	"sync"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// The routes that members serve to each other.
const (
	PathCapacity = "/internal/placement/capacity"
	PathDevices  = "/internal/placement/devices"
	PathReserve  = "/internal/placement/reserve"
	PathRelease  = "/internal/placement/release"
)

// Config is what a Service needs. All fields are required.
type Config struct {
	controller.Env
	// Peer returns a transport to another member.
	Peer func(*state.Member) http.RoundTripper
	// Memory and PoolResources measure this host.
	Memory        func() (api.ResourcesMemory, error)
	PoolResources func(ctx context.Context, name string) (*api.ResourcesStoragePool, error)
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

func (s *Service) call(ctx context.Context, m *state.Member, method, path string, body, out any) error {
	return peer.Do(ctx, s.cfg.Peer(m), peer.Call{Method: method, Address: m.Address, Path: path, Agent: peer.Agent, Body: body}, out)
}
