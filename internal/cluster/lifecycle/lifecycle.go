package lifecycle

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"sync"

	"incusd/internal/base/lock"
	"incusd/internal/cluster/identity"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/merge"
	"incusd/internal/controller"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// Config configures a Lifecycle. All fields are required.
type Config struct {
	// Env.Store must be Current. Env.Failpoint is also called at the points of packages join and raftstore.
	controller.Env
	// Dir has one subdirectory per database.
	Dir     string
	Current *Current
	Local   *localstore.Store
	// Endpoint routes incoming Raft connections to the open databases.
	Endpoint *raftstore.Endpoint
	// Template is the base of the configuration of every database, with the timing and the observers. Lifecycle sets
	// the fields about identity, membership, the network, the clock and the log.
	Template   raftstore.Config
	Membership membership.Settings
	// Architecture is that of this host, such as "x86_64".
	Architecture string

	// CheckBootstrap is mesh.Service.CheckBootstrap.
	CheckBootstrap func(ctx context.Context, address string) error

	Keys *identity.Keys
	// RegenerateKey gives a standalone or returning server a new key pair. It is called with joins blocked.
	RegenerateKey func(ctx context.Context) error
	// SettleKey gives a returning server its former key pair back if its join has failed. It is called with joins blocked.
	SettleKey func(ctx context.Context) error
	Listeners *listen.Reconciler
	// Builder creates and removes the pools and networks of a database. A join calls it through JoinBuilder.
	Builder     *entities.Builder
	JoinBuilder join.Builder
	// Importer brings this server's data into the cluster that it joins.
	Importer *merge.Importer
	// Survey marks this member's records without data. It fails while it cannot decide about all.
	Survey func(ctx context.Context) error
	// ConfigLock serializes changes of the local configuration.
	ConfigLock sync.Locker
	// SetLocalConfig changes local keys and the listeners. It is called with ConfigLock held.
	SetLocalConfig func(set map[string]string) (undo func() error, err error)
	Dial           func(ctx context.Context, network, address string) (net.Conn, error)
	VerifyNames    bool // see join.Config
	Mesh           join.Mesh
	// Connect returns a client for the cluster at address, which must present cert.
	Connect func(address string, cert *x509.Certificate) join.Cluster

	// OnLeader runs the leader's loops for store until ctx ends.
	OnLeader func(ctx context.Context, store *raftstore.Store)
	// OnEvent is called for the events of each entry that the database in use applies.
	OnEvent func(state.Event)
	// OnSwap is called when the database in use has been replaced.
	OnSwap func()
	// OnFailure is called when the server has no working database and must stop. It must not block.
	OnFailure func(error)
	// Stopping reports whether the daemon has begun to shut down.
	Stopping func() bool
}

// A Lifecycle opens and replaces the database behind a Current. Call Open, then Start. To shut down, cancel the context
// given to New and end all calls of Join, then call Wait and Close.
type Lifecycle struct {
	cfg     Config
	ctx     context.Context
	current *Current
	local   *localstore.Store
	log     *slog.Logger
	joiner  *join.Joiner

	// wg tracks the goroutines, each of which may replace the database.
	wg      sync.WaitGroup
	started chan struct{}
	// resetting is held during a reset, and during a readmission: a recovered cluster must not count a member that has
	// just been emptied.
	resetting lock.Mutex
	// tasks carries the functions of runTask to watchRemoval.
	tasks chan func()
	// fenced wakes watchFencing.
	fenced controller.Signal
}

// New returns a Lifecycle whose background work ends with ctx.
func New(ctx context.Context, cfg Config) *Lifecycle {
	l := &Lifecycle{
		cfg: cfg, ctx: ctx, current: cfg.Current, local: cfg.Local, log: cfg.Log,
		started: make(chan struct{}), tasks: make(chan func()), fenced: controller.NewSignal(),
	}
	l.joiner = join.New(join.Config{
		Records:      cfg.Local,
		Own:          cfg.Keys.Server,
		NewKey:       cfg.RegenerateKey,
		Vet:          l.vetJoin,
		Dial:         cfg.Dial,
		Lookup:       cfg.Template.Lookup,
		VerifyNames:  cfg.VerifyNames,
		Mesh:         cfg.Mesh,
		Connect:      cfg.Connect,
		Listen:       l.holdAddress,
		Open:         l.openJoining,
		Builder:      cfg.JoinBuilder,
		Data:         cfg.Importer,
		Discard:      l.discardJoining,
		Adopt:        l.commitJoin,
		Architecture: cfg.Architecture,
		Now:          cfg.Now,
		Log:          cfg.Log,
		Failpoint:    cfg.Failpoint,
	})
	return l
}

// Start resumes an interrupted join, and begins to watch for the removal and the fencing of this member.
func (l *Lifecycle) Start() {
	close(l.started)
	l.resumeJoin()
	l.wg.Go(l.watchRemoval)
	l.wg.Go(l.watchFencing)
}

// Wait blocks until the background work has ended.
func (l *Lifecycle) Wait() { l.wg.Wait() }

// Close closes the database in use, and with it the connections to other members.
func (l *Lifecycle) Close() error {
	store := l.current.Store()
	if store == nil {
		return nil
	}
	return l.closeStore(store)
}

// BlockJoins keeps joins and all other replacements of the database from starting until unblock is called. It fails with
// api.JoinRunning while one is running, or an interrupted join is unresolved.
func (l *Lifecycle) BlockJoins() (unblock func(), err error) { return l.joiner.Begin() }

// passFailpoint reaches a failpoint after the commit, where the operation cannot fail any more.
func (l *Lifecycle) passFailpoint(point string) {
	if err := l.cfg.Failpoint.At(point); err != nil {
		l.log.Debug("ignoring a failpoint after the commit", "point", point, "err", err)
	}
}
