package instances

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/images"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// Store is the replicated store, as this package uses it.
type Store interface {
	// ID returns this server's member ID. It is another one after a join.
	ID() string
	// Local returns this member's tables, which may be behind. It returns nil before the store is open.
	Local() *raftstore.View
	Read(ctx context.Context) (*raftstore.View, error)
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Runtime runs containers; *runtime.Runtime is one.
type Runtime interface {
	Check() error
	Start(ctx context.Context, s runtime.Spec) error
	Stop(ctx context.Context, name string) error
	Kill(ctx context.Context, name string) error
	Change(ctx context.Context, s runtime.Spec, must func(device string) bool, missing runtime.Missing, plugs runtime.Plugs) error
	Freeze(ctx context.Context, name string) error
	Unfreeze(ctx context.Context, name string) error
	Hold(ctx context.Context, name string) error
	Release(name string) error
	RunAgain(name string, wanted bool) error
	State(name string) (runtime.State, error)
	Usage(name string) (api.InstanceState, error)
	Metrics(name string) ([]runtime.Metric, error)
	Wait(ctx context.Context, name string) (runtime.End, error)
	Remove(ctx context.Context, name string) error
	Names() ([]string, error)
	Exec(ctx context.Context, name string, c runtime.Command) (*runtime.Process, error)
	Files(ctx context.Context, s runtime.Spec) (io.ReadWriteCloser, error)
	Console(name string) (runtime.Terminal, error)
	ConsoleLog(name string) ([]byte, error)
	ClearConsoleLog(name string) error
	Log(name string) ([]byte, error)
}

// Roots keeps the files of instances, and the volumes that they use; *storage.Manager is one.
type Roots interface {
	CreateRoot(ctx context.Context, p storage.Pool, r storage.Root, unpack func(ctx context.Context, into string) error) error
	CopyRoot(ctx context.Context, p storage.Pool, from, to storage.Root) error
	Instant(p storage.Pool) bool
	SendRoot(ctx context.Context, p storage.Pool, r storage.Root, to io.Writer, free func()) error
	ReceiveRoot(ctx context.Context, p storage.Pool, r storage.Root, from io.Reader) error
	MountRoot(ctx context.Context, p storage.Pool, r storage.Root) (path string, err error)
	ResizeRoot(ctx context.Context, p storage.Pool, r storage.Root) error
	DeleteRoot(ctx context.Context, p storage.Pool, r storage.Root) error
	RootUsage(ctx context.Context, p storage.Pool, r storage.Root) (used, total int64, err error)
	MountVolume(ctx context.Context, p storage.Pool, v storage.Volume) (path string, err error)
}

// Images finds, unpacks and makes images; *images.Service is one.
type Images interface {
	ResolveWith(ctx context.Context, view *raftstore.View, project string, source api.InstanceSource, by *api.EventRequestor, progress func(string)) (*state.Image, error)
	Unpack(ctx context.Context, fingerprint, into string, progress func(string)) error
	Publish(ctx context.Context, folder string, m api.ImageMetadata, p images.Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error)
}

// Config is what a Service works with; all but Reach are required.
type Config struct {
	Store   Store
	Runtime Runtime
	Roots   Roots
	Images  Images
	NICs    NICs
	// Peer returns the way to another member.
	Peer func(*state.Member) http.RoundTripper
	// Pool returns a storage pool as this member has it.
	Pool func(name string) (storage.Pool, error)
	// Guest is the folder with the socket at which containers ask about themselves; empty for none.
	Guest string
	// Architecture is this machine's, such as "x86_64".
	Architecture string
	Now          func() time.Time
	Log          *slog.Logger
	// Reach is told of each step, which names what has just been done, and may fail or stop it. For tests.
	Reach func(point string) error
}

// Steps that Config.Reach is told of; each names what has just been done.
const (
	PointNoted   = "instance.noted"   // the row is there
	PointFilled  = "instance.filled"  // the files are there
	PointSettled = "instance.settled" // the instance is whole
	PointStarted = "instance.started" // the container runs, and the row does not say so
	PointFreed   = "instance.freed"   // the name is free
	PointRemoved = "instance.removed" // the files are gone

	PointHeld = "instance.held" // the container stands still while its files are copied

	PointAdapted = "instance.adapted" // the container has what its row does not say yet

	PointSpareNoted = "instance.spare-noted" // a rebuild has begun
	PointRebuilt    = "instance.rebuilt"     // the instance has its new files, and the old ones are still there
)

// A Service has the instances of this member.
type Service struct {
	cfg Config

	mu sync.Mutex
	// busy has the action under way, by the instance's ID.
	busy map[string]*action
	// lending has the instances that are being copied.
	lending lending
	// publishing has room for whoever makes an image.
	publishing chan struct{}
	// known has what this daemon knows of the containers that are to run, by the instance's ID.
	known map[string]*run
	// closed says that the machine goes down: nothing is started any more, and no end of a container is noted.
	closed bool
	// due says that instances are to be started, booting that somebody is about it, and booted that this was done once.
	due, booting, booted bool
	// choosingIDs is held while an instance gets users of its own; see settleIDs.
	choosingIDs sync.Mutex
	adapted     adapted
	wake        chan struct{} // Run is to look at all instances again
	// ctx ends with Run, and working are the goroutines that wait for the ends of containers.
	ctx     context.Context
	cancel  context.CancelFunc
	working sync.WaitGroup
}

// NewService returns a Service. Nothing happens to the instances before Run is called.
func NewService(cfg Config) *Service {
	s := &Service{cfg: cfg, busy: map[string]*action{}, known: map[string]*run{}, publishing: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *Service) reach(point string) error {
	if s.cfg.Reach == nil {
		return nil
	}
	return s.cfg.Reach(point)
}

func (s *Service) propose(ctx context.Context, kind string, body any, by *api.EventRequestor) error {
	_, err := raftstore.Propose(ctx, s.cfg.Store, kind, s.cfg.Now(), by, body)
	return err
}

// find returns an instance of this member, as the cluster has it now.
func (s *Service) find(ctx context.Context, id string) (*raftstore.View, *state.Instance, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	i, ok := view.Instance(id)
	if !ok || i.Phase == state.InstanceDeleting {
		return nil, nil, api.Errorf(api.NotFound, "Instance not found")
	}
	return view, i, nil
}
