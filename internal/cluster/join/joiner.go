package join

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/failpoint"
	"incusd/internal/base/wait"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/resolve"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// Time limits of a join's steps.
const (
	probeTimeout     = 5 * time.Second  // to find one member and its certificate
	stepTimeout      = 15 * time.Second // for one step, whichever member answers
	callTimeout      = 8 * time.Second  // for one call to one member
	nameCheckTimeout = 3 * time.Second  // for the other members to answer the check of host names
	planTimeout      = 2 * time.Minute  // for a member to plan the import of this server's data
	retryInterval    = 50 * time.Millisecond
	syncTimeout      = 10 * time.Minute // to synchronize the new database
	buildTimeout     = 10 * time.Minute // to create storage pools and networks on this server
	abortTimeout     = 10 * time.Second // to tell the cluster that a join has failed
	resumeInterval   = time.Second      // between attempts to resolve an interrupted join
	// resolveTimeout is how long a join waits until an interrupted one is resolved. That is enough for one member that
	// does not answer, and one more attempt.
	resolveTimeout     = callTimeout + 4*time.Second
	claimCheckInterval = time.Second // between checks whether the cluster still wants the join
)

// Steps of a join, for Config.Failpoint. Each names what has just been done.
const (
	PointFound     = "join.found"
	PointPreflight = "join.preflight"
	PointClaimed   = "join.claimed"
	PointRecorded  = "join.noted"
	PointAdmitted  = "join.admitted"
	PointOpened    = "join.opened"
	PointReady     = "join.ready"
	PointFilled    = "join.filled"
	PointBuilt     = "join.built"
	PointActivated = "join.activated"
	PointFinished  = "join.finished"
	PointAdopted   = "join.adopted"
)

// Cluster is one member of the cluster to join. Calls to it present this server's own key.
type Cluster interface {
	Preflight(ctx context.Context, req api.JoinRequest) (*api.JoinReport, error)
	// Plan needs the same credentials as Preflight.
	Plan(ctx context.Context, credentials api.JoinRequest, req PlanRequest) (PlanResponse, error)
	Claim(ctx context.Context, req api.CertificatesPost) error
	Admit(ctx context.Context, req membership.AdmitRequest) (*membership.Admission, error)
	Abort(ctx context.Context, id string) (state.AbortResult, error)
}

// Database is this server's copy of the cluster's store while it is being synchronized.
type Database interface {
	Ready(ctx context.Context) error
	Read(ctx context.Context) (*raftstore.View, error)
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
	// Leader returns the ID of the leader, or "" while the database does not hear from one.
	Leader() string
	// Synced reports whether the database has caught up with the cluster.
	Synced() bool
	// Failed yields the error, once, if the database had to stop.
	Failed() <-chan error
	Close() error
}

// Records stores the record from which the next start resolves an interrupted join.
type Records interface {
	Join() (*localstore.JoinRecord, bool)
	SetJoin(*localstore.JoinRecord) error
	ClearJoin() error
}

// A Builder creates the cluster's storage pools and networks on this server.
type Builder interface {
	// Check returns everything that would keep the pools and networks from being created here with the given values of
	// member-specific keys. It changes nothing. Those in kept are not created.
	Check(ctx context.Context, report *api.JoinReport, req api.ClusterPut, kept []api.JoinKept) []api.Error
	// Make creates the pools and networks of view for the joining database, and returns what this server has of each, by
	// ID. If one of them conflicts with something that the server had before, it is created after the join. If Make
	// fails, it has removed everything that it created.
	Make(
		ctx context.Context, rec *localstore.JoinRecord, view *raftstore.View, req api.ClusterPut, kept []api.JoinKept,
	) (map[string]state.EntityMember, error)
}

// A Mesh connects this server to the WireGuard mesh of the cluster that it joins; see mesh.Service.
type Mesh interface {
	Accept(ctx context.Context, secret string, mesh *api.Mesh, address string) error
	Obstacles(ctx context.Context, mesh *api.Mesh) []api.Error
	Invited() (key string, addresses []string)
	AwaitLinks(ctx context.Context) error
	Refresh(ctx context.Context)
	Release(ctx context.Context)
}

// Config has the dependencies of a Joiner. All fields but Failpoint are required.
type Config struct {
	Records Records
	// Own returns this server's key pair. Only NewKey may change it while a join is in progress.
	Own func() *trust.KeyPair
	// NewKey gives this server a new key pair. It refuses if an administrator supplied the present one. The Joiner
	// calls it only before it has claimed a token.
	NewKey func(ctx context.Context) error
	// Vet decides whether this server may give up its database for the cluster of report. If the server rejoins with its
	// data, formerID is its current member ID. presented is the certificate of that cluster.
	Vet func(report *api.JoinReport, presented *x509.Certificate, keepData bool) (formerID string, err error)
	// Dial opens a plain connection to host:port.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Lookup resolves the name of a member that cannot be reached, to explain the failure.
	Lookup resolve.Func
	// VerifyNames makes the preflight check that this server and all members in the token resolve each other's host names.
	VerifyNames bool
	// Connect returns the member at address, which must present exactly cert.
	Connect func(address string, cert *x509.Certificate) Cluster
	// Listen makes this server reachable under address, until release is called.
	Listen func(address string) (release func(), err error)
	// Open opens the new database, creates it if necessary, and lets members reach it.
	Open    func(rec *localstore.JoinRecord) (Database, error)
	Builder Builder
	Data    Data
	Mesh    Mesh
	// Discard deletes the database's directory, and the pools and networks that were created for it, after a join that
	// failed. The database must be closed already.
	Discard func(r localstore.Replica) error
	// Adopt puts the synchronized database in use: it deletes the join's record in one transaction, swaps the stores and deletes
	// the old one. It must not fail half-way.
	Adopt func(rec *localstore.JoinRecord, r Database) error
	// Architecture is that of this host, such as "x86_64".
	Architecture string
	Now          func() time.Time
	Log          *slog.Logger
	// Failpoint, if set, is called at each step. It may return an error there, or block. It is for tests.
	Failpoint failpoint.Func
}

// A Joiner brings this server into an existing cluster. The package documentation says what happens when a join is
// interrupted.
type Joiner struct {
	cfg      Config
	busy     sync.Mutex
	resuming atomic.Bool // Resume holds busy
}

// New returns a Joiner.
func New(cfg Config) *Joiner { return &Joiner{cfg: cfg} }

// attempt is one join in progress.
type attempt struct {
	*Joiner
	req      api.ClusterPut
	token    *api.ClusterMemberJoinToken // nil if the client has redeemed the token already
	found    atomic.Pointer[foundMember] // the member that was found last
	excluded sync.Map                    // addresses of servers that are excluded from the cluster
	rec      *localstore.JoinRecord
	database Database
	by       *api.EventRequestor // the requestor of the join
	progress func(string)
	formerID string // see Config.Vet
	// checkedBy is the address of the member that has run the preflight.
	checkedBy string
	// meshKey is this server's own public key once it has connected to the cluster's mesh.
	meshKey string
	// noMesh says why it has failed to.
	noMesh error
	// plan is the latest one for this server's data, and suggest is api.JoinDryRunPost.Suggest.
	plan    api.JoinPlan
	suggest bool
}

// foundMember is a member that a join talks to, with the cluster's certificate that the member has shown.
type foundMember struct {
	Cluster
	address string
	cert    *x509.Certificate
}

// Begin keeps joins from starting until end is called. It fails with api.JoinRunning while a join is in progress or not
// resolved: then only the cluster knows whether this server is a member.
func (j *Joiner) Begin() (end func(), err error) {
	if !j.busy.TryLock() {
		if j.resuming.Load() {
			return nil, errUnresolved()
		}
		return nil, api.JoinRunning
	}
	if _, ok := j.cfg.Records.Join(); ok {
		j.busy.Unlock()
		return nil, errUnresolved()
	}
	return j.busy.Unlock, nil
}

// BeginSettled is Begin, but first waits, for resolveTimeout at most, until an interrupted join is resolved or the
// renewal of this server's key has ended.
func (j *Joiner) BeginSettled(ctx context.Context) (end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for {
		end, err = j.Begin()
		if err == nil {
			return end, nil
		}
		if !wait.Sleep(ctx, retryInterval) {
			return nil, err
		}
	}
}

func errUnresolved() error {
	return api.Errorf(api.JoinRunning, "An earlier join of this server was interrupted, and cannot be resolved until the cluster is reachable").
		WithHint("make sure that this server can reach the cluster, and try again in a moment")
}

// Join makes this server a member. If it fails, the server stays as it was. The caller must have called Begin or
// BeginSettled, and must call end afterwards.
//
// Join blocks until the outcome is certain, ctx ends, or the cluster is out of reach. If the outcome is not certain
// by then, Join keeps its record, and Resume resolves the join.
func (j *Joiner) Join(ctx context.Context, req api.ClusterPut, by *api.EventRequestor, progress func(string)) error {
	a := &attempt{Joiner: j, req: req, by: by, progress: progress}
	release, err := j.cfg.Listen(req.ServerAddress)
	if err != nil {
		return a.explainListen(err)
	}
	defer release()
	defer j.cfg.Mesh.Release(ctx)
	if err := a.prepare(ctx); err != nil {
		return err
	}
	err = a.enter(ctx)
	if err == nil {
		return nil
	}
	active, undone := a.undo(ctx)
	_, unresolved := j.cfg.Records.Join()
	switch {
	case active:
		return nil // the answer was lost, and the server is a member
	case unresolved:
		return fmt.Errorf("%w (the outcome of the join is unknown; this server keeps querying the cluster)", err)
	case !undone:
		return fmt.Errorf("%w (the cluster could not be notified; the join expires there within minutes)", err)
	}
	return err
}
