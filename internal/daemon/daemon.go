package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"incusd/api"
	restapi "incusd/internal/api"
	"incusd/internal/audit"
	"incusd/internal/doctor"
	"incusd/internal/entities"
	"incusd/internal/events"
	"incusd/internal/guest"
	"incusd/internal/images"
	"incusd/internal/instances"
	"incusd/internal/join"
	"incusd/internal/listen"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/metrics"
	"incusd/internal/network"
	"incusd/internal/operations"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/resources"
	"incusd/internal/settings"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// Config is what a daemon needs to start. Only Paths is required.
type Config struct {
	Paths Paths
	// Group, if set, owns the unix socket.
	Group string
	// Activated is true if a service manager holds the unix socket, and starts a daemon for whoever connects.
	Activated bool
	// UI, if set, is the folder of a web interface, which is served in place of the daemon's own page.
	UI string
	// Timing has the intervals of the replicated store.
	Timing raftstore.Timing
	// Membership has the intervals of the leader's loops.
	Membership membership.Settings
	Logger     *slog.Logger

	// Listen, ListenUnix and Dial reach the network. By default they use the machine's own.
	Listen     listen.Func
	ListenUnix func() (net.Listener, error)
	Dial       func(ctx context.Context, network, address string) (net.Conn, error)
	// Lookup returns the addresses of a name; by default those that the machine's resolver finds.
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Interfaces returns this machine's addresses. It is nil if Listen is given; then the daemon does not check them.
	Interfaces func() ([]net.Addr, error)
	// Now is the wall clock.
	Now func() time.Time
	// MachineID returns an ID that this machine has and a copy of it has not; "" if there is no such ID.
	MachineID func() string

	// Storage and Network make pools and networks; by default on this machine.
	Storage entities.StorageDrivers
	Network entities.NetworkDrivers
	// Runtime runs containers, Roots keeps their files, and NICs makes their network interfaces; by default on this
	// machine.
	Runtime instances.Runtime
	Roots   instances.Roots
	NICs    instances.NICs

	// Reach is called at each named step of a write, of a join, and of making an entity. It may return an error
	// there, or block. See raftstore.Config.Reach, join.Config.Reach and entities.MachineConfig.Reach. It is for
	// tests.
	Reach func(point string) error
	// WrapLog wraps the log of Raft. It is for tests.
	WrapLog func(raft.LogStore) raft.LogStore
	// SnapshotEvery is after how many entries a snapshot replaces the log; 0 means the default.
	SnapshotEvery uint64
}

func (c *Config) setDefaults() {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Listen == nil {
		c.Listen, c.Interfaces = net.Listen, net.InterfaceAddrs
	}
	if c.ListenUnix == nil {
		c.ListenUnix = func() (net.Listener, error) { return listen.Unix(c.Paths.Socket, c.Group) }
	}
	if c.Dial == nil {
		// Members' traffic never goes through a proxy.
		c.Dial = (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 15 * time.Second}).DialContext
	}
	if c.Lookup == nil {
		c.Lookup = lookup
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.MachineID == nil {
		c.MachineID = machineID
	}
}

// A Daemon is one running server.
type Daemon struct {
	cfg    Config
	log    *slog.Logger
	ctx    context.Context // ends when the daemon stops
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// joins waits for the goroutines that settle an interrupted join or handle the removal of this server. They may
	// replace the replica, so they must end before it is closed.
	joins sync.WaitGroup
	// startingOver is held while this server becomes an empty standalone one, and while it asks a recovered cluster
	// to readmit it: a cluster must not count a member that has just been emptied.
	startingOver turn
	// turns has functions that watchRemoval must run; see inTurn.
	turns chan func()
	// untold wakes keepAddress after a move that the cluster may not know of.
	untold chan struct{}

	own        *identity
	authority  *trust.Authority // nil without server.ca
	local      *localstore.Store
	current    *current
	endpoint   *raftstore.Endpoint
	network    *networkCertificate
	operations *operations.Registry
	events     *events.Hub
	doctor     *doctor.Doctor
	host       *doctor.HostMonitor // nil with a fake runtime
	metrics    *metrics.Metrics
	// logLocation has the last result of location. The log reads it, because it must not take locks.
	logLocation atomic.Value
	tokens      *tokens.Service
	joiner      *join.Joiner
	admission   *membership.Admissions
	settings    *settings.Settings
	machine     *entities.Machine
	entities    *entities.Service
	applier     *entities.Applier
	images      *images.Service
	instances   *instances.Service
	guest       *guest.Server // nil where no container can ask
	lxc         string        // the version of LXC on this machine; "" if it has none
	building    builder
	rest        *restapi.Server
	https       *listen.Listeners
	metricsPort *listen.Listeners // serves only metrics
	unix        *listen.Server
	underWay    requests
	peers       *peer.Pool

	process  string        // a new ID for each run of the daemon
	begun    time.Time     // monotonic
	opened   chan struct{} // closed when start has returned: nothing is opened after that
	started  chan struct{}
	ready    chan struct{}
	stopping atomic.Bool
	ending   atomic.Bool   // somebody stops the daemon; who comes later waits for done
	done     chan struct{} // closed when stopped
	// failed ends when the store must stop. Its cause is the reason.
	failed context.Context
	fail   context.CancelCauseFunc
	// swapped is closed and replaced each time the replica is replaced.
	swapMu  sync.Mutex
	swapped chan struct{}
	// fenced wakes followRecoveries.
	fenced chan struct{}
}

// Start opens everything and returns a running daemon. The unix socket answers first, before there is a quorum, and
// also without one. Start fails with the reason if a store is damaged, comes from a newer version, or is on a full
// disk. It fails with ShuttingDown if the daemon is stopped before it has started. When it fails, it has closed
// everything again.
func Start(cfg Config) (*Daemon, error) {
	cfg.setDefaults()
	d := newDaemon(cfg)
	if err := d.run(); err != nil {
		return nil, err
	}
	return d, nil
}

// run starts the daemon. If that fails, run stops the daemon and returns the reason.
func (d *Daemon) run() error {
	err := d.start()
	close(d.opened)
	if err == nil {
		return nil
	}
	d.Stop(context.Background())
	if cause := d.Err(); cause != nil {
		return cause
	}
	return err
}

func newDaemon(cfg Config) *Daemon {
	d := &Daemon{
		cfg:          cfg,
		current:      &current{},
		endpoint:     &raftstore.Endpoint{},
		events:       events.New(),
		process:      uuid.NewString(),
		begun:        time.Now(),
		opened:       make(chan struct{}),
		started:      make(chan struct{}),
		ready:        make(chan struct{}),
		done:         make(chan struct{}),
		swapped:      make(chan struct{}),
		turns:        make(chan func()),
		untold:       make(chan struct{}, 1),
		startingOver: make(turn, 1),
		fenced:       make(chan struct{}, 1),
	}
	d.log = slog.New(&logEvents{Handler: cfg.Logger.Handler(), daemon: d})
	d.ctx, d.cancel = context.WithCancel(context.Background())
	d.failed, d.fail = context.WithCancelCause(context.Background())
	d.current.audit = audit.New(d.current, cfg.Now, d.log)
	d.operations = operations.New(d.location, d.publishOperation, cfg.Now)
	own := func() *tls.Certificate { return d.own.tls() }
	d.peers = peer.NewPool(peer.Config{Dial: cfg.Dial, Own: own, Now: cfg.Now, IsMember: d.isMember})
	d.buildObservers()
	return d
}

// start opens all parts in order. It can be stopped in between, because the socket answers early and the store may
// fail.
func (d *Daemon) start() error {
	for _, open := range []func() error{d.openLocal, d.buildServices, d.serveUnix, d.openCurrent, d.renewAtStart, d.listenAtStart} {
		if err := open(); err != nil {
			return err
		}
		if d.ctx.Err() != nil {
			return api.Errorf(api.ShuttingDown, "Stopped before everything was started")
		}
	}
	close(d.started)
	d.wg.Go(d.follow)
	d.wg.Go(d.keepAddress)
	d.wg.Go(d.keepIdentity)
	d.wg.Go(d.comeBack)
	d.wg.Go(d.watchTwin)
	d.wg.Go(d.followNames)
	d.wg.Go(func() { d.current.audit.Run(d.ctx) })
	d.wg.Go(func() { d.applier.Run(d.ctx) })
	d.wg.Go(func() { d.images.Run(d.ctx) })
	d.serveGuests()
	d.wg.Go(func() { d.host.Run(d.ctx) })
	d.wg.Go(func() { d.instances.Run(d.ctx) })
	d.settleJoin()
	d.joins.Go(d.watchRemoval)
	d.joins.Go(d.followRecoveries)
	d.wg.Go(d.becomeReady)
	return nil
}

// openLocal opens what belongs to this server alone: its directory, settings and key.
func (d *Daemon) openLocal() error {
	if err := d.cfg.Paths.prepare(); err != nil {
		return err
	}
	if err := d.cfg.Paths.protect(d.log); err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	var err error
	if err := d.cfg.Paths.checkTogether(); err != nil {
		return err
	}
	// The local store's lock keeps a second daemon out of this directory.
	if d.local, err = localstore.Open(d.cfg.Paths.localStore()); err != nil {
		return err
	}
	if d.authority, err = trust.LoadAuthority(d.cfg.Paths.Dir); err != nil {
		return err
	}
	if d.authority != nil {
		d.log.Info("clients need a certificate that the authority in server.ca has signed")
	}
	own, err := d.loadOwn()
	if err != nil {
		return err
	}
	d.own = &identity{paths: d.cfg.Paths, local: d.current.Local, id: d.current.ID, now: d.cfg.Now, log: d.log}
	d.own.own.Store(own)
	d.network = &networkCertificate{own: d.own, local: d.current.Local, log: d.log, now: d.cfg.Now}
	return nil
}

// buildServices makes the parts that live as long as the daemon. They all reach the replica through d.current.
func (d *Daemon) buildServices() error {
	d.building.daemon = d
	d.openMachine()
	d.tokens = tokens.New(d.current, d.cfg.Now, d.log)
	d.admission = membership.NewAdmissions(d.current, prober{d.cfg.Dial}, d.tokens, inventory{}, d.cfg.Membership, d.cfg.Now, d.log)
	d.settings = settings.New(settings.Config{
		Local: d.local, Cluster: d.current, Listen: d.listenOn, ListenAgain: d.listenAgain,
		Check: d.checkVolumeKeys, Changed: d.publishLifecycle, Now: d.cfg.Now,
	})
	d.joiner = join.New(join.Config{
		Notes:        d.local,
		Own:          d.own.pair,
		NewKey:       d.newKey,
		Dial:         d.cfg.Dial,
		Connect:      d.connect,
		Listen:       d.holdAddress,
		Open:         d.openJoining,
		Builder:      &d.building,
		Discard:      d.discard,
		Adopt:        d.adopt,
		Architecture: resources.Architecture(),
		Now:          d.cfg.Now,
		Log:          d.log,
		Reach:        d.cfg.Reach,
	})
	facts, err := resources.ReadFacts()
	if err != nil {
		return err
	}
	facts.Firewall = network.Firewall()
	if d.lxc != "" {
		facts.Driver, facts.DriverVersion = "lxc", d.lxc
	}
	d.rest = restapi.New(restapi.Config{
		Store:          d.current,
		Tokens:         d.tokens,
		Bootstrap:      d.bootstrap,
		Join:           d.join,
		Reset:          d.reset,
		Admission:      d.admission,
		Leadership:     d.current,
		Members:        members{d.admission, d},
		Settings:       d.settings,
		TrustStore:     (*trustStore)(d),
		Daemon:         (*lifecycle)(d),
		Recovery:       (*recoverer)(d),
		Doctor:         d.doctor,
		Metrics:        d.metrics,
		Audit:          d.current.audit,
		Operations:     d.operations,
		Events:         d.events,
		Entities:       d.entities,
		Images:         d.images,
		Instances:      d.instances,
		Resources:      resources.Read,
		StorageDrivers: d.cfg.Storage.Supported,
		Facts:          facts,
		Certificate:    d.network.describe,
		Peer:           d.peers.To,
		UI:             d.cfg.UI,
		Activated:      d.cfg.Activated,
		Authority:      d.authority,
		Now:            d.cfg.Now,
		Log:            d.log,
	})
	https := listen.Config{
		Listen: d.cfg.Listen, Proxies: d.trustedProxies, Identity: listen.Identity{Network: d.network.tls, Own: d.own.tls}, Members: d.endpoint,
		Handler: d.underWay.counted(d.rest.Handler(restapi.TLSListener)), ConnContext: restapi.ConnContext, Log: d.log,
	}
	d.https = listen.New(https)
	https.Members, https.Handler = nil, d.underWay.counted(d.rest.MetricsHandler())
	d.metricsPort = listen.New(https)
	return nil
}

func (d *Daemon) serveUnix() error {
	ln, err := d.cfg.ListenUnix()
	if err != nil {
		return err
	}
	d.unix = listen.NewServer(d.underWay.counted(d.afterLeaving(d.rest.Handler(restapi.UnixListener))), restapi.ConnContext, d.log)
	d.wg.Go(func() {
		if err := d.unix.Serve(ln); err != nil && !errors.Is(err, http.ErrServerClosed) {
			d.log.Error("unix socket ended", "err", err)
		}
	})
	return nil
}

// becomeReady waits until the replica answers, for ten seconds at most: without a quorum the daemon is as ready as it
// can be.
func (d *Daemon) becomeReady() {
	ctx, cancel := context.WithTimeout(d.ctx, 10*time.Second)
	defer cancel()
	if _, err := d.current.Read(ctx); err != nil {
		d.log.Warn("started, and takes no part in its cluster yet", "err", err)
	}
	close(d.ready)
}

// location returns this server's name for operations and events: its member name, or "none".
func (d *Daemon) location() string {
	v := d.current.Local()
	if v == nil {
		return "none"
	}
	if m, ok := v.Member(d.current.ID()); ok && v.Cluster().Enabled {
		return m.Name
	}
	return "none"
}

// ID returns the server's Raft ID, which is also its member ID. A join or a reset changes it.
func (d *Daemon) ID() string { return d.current.ID() }

// View returns the replicated state as this server's own replica has it. It may be stale.
func (d *Daemon) View() *raftstore.View { return d.current.Local() }

// Voters returns the IDs of the voters in this server's own log, whether committed or not.
func (d *Daemon) Voters() []string {
	var out []string
	for _, s := range d.current.store.Load().Servers() {
		if s.Voter {
			out = append(out, s.ID)
		}
	}
	return out
}
