package join

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// Time limits of a join's steps.
const (
	probeTime = 5 * time.Second  // to find one member and its certificate
	stepTime  = 15 * time.Second // for one step, whichever member answers
	callTime  = 8 * time.Second  // for one call to one member
	askPause  = 50 * time.Millisecond
	fillTime  = 10 * time.Minute // to fill the replica
	buildTime = 10 * time.Minute // to make storage pools and networks on this server
	undoTime  = 10 * time.Second // to tell the cluster that a join has failed
	retryTime = time.Second      // between attempts to settle an interrupted join
	// settledTime is how long a join waits until an interrupted one is settled. That is enough for one member that
	// does not answer, and one more attempt.
	settledTime = callTime + 4*time.Second
	watchTime   = time.Second // between checks whether the cluster still wants the join
)

// Steps of a join, for Config.Failpoint. Each names what has just been done.
const (
	PointFound     = "join.found"
	PointPreflight = "join.preflight"
	PointClaimed   = "join.claimed"
	PointNoted     = "join.noted"
	PointAdmitted  = "join.admitted"
	PointOpened    = "join.opened"
	PointReady     = "join.ready"
	PointFilled    = "join.filled"
	PointBuilt     = "join.built"
	PointActivated = "join.activated"
	PointFinished  = "join.finished"
	PointAdopted   = "join.adopted"
)

// Cluster is one member of the cluster to join. Calls to it show this server's own key.
type Cluster interface {
	Preflight(ctx context.Context, req api.JoinRequest) (*api.JoinReport, error)
	Claim(ctx context.Context, req api.CertificatesPost) error
	Admit(ctx context.Context, req membership.AdmitRequest) (*membership.Admission, error)
	Abort(ctx context.Context, id string) (state.AbortResult, error)
}

// Replica is this server's copy of the cluster's store while it is being filled.
type Replica interface {
	Ready(ctx context.Context) error
	Read(ctx context.Context) (*raftstore.View, error)
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
	// Failed gives the reason, once, when the replica had to stop.
	Failed() <-chan error
	Close() error
}

// Notes saves what the next start must know about an interrupted join.
type Notes interface {
	Join() (*localstore.JoinRecord, bool)
	SetJoin(*localstore.JoinRecord) error
	ClearJoin() error
}

// A Builder makes the cluster's storage pools and networks on this server.
type Builder interface {
	// Check returns everything that would keep the pools and networks from being made here with the given values of
	// member-specific keys. It changes nothing.
	Check(ctx context.Context, report *api.JoinReport, req api.ClusterPut) []api.Error
	// Make makes the pools and networks of view for the joining replica, and returns what this server has of each, by
	// ID. If one of them conflicts with something that the server had before, it is made after the join. If Make
	// fails, it has removed everything that it made.
	Make(ctx context.Context, rec *localstore.JoinRecord, view *raftstore.View, req api.ClusterPut) (map[string]state.EntityMember, error)
}

// Config is what a Joiner works with. All fields but Failpoint are required.
type Config struct {
	Notes Notes
	// Own returns this server's key pair. Only NewKey may change it while a join is under way.
	Own func() *trust.KeyPair
	// NewKey gives this server a new key pair. It refuses if an administrator supplied the present one. The Joiner
	// calls it only before it has claimed a token.
	NewKey func(ctx context.Context) error
	// Vet decides whether this server may give up its replica for the cluster of report. If the server rejoins with its
	// data, formerID is its current member ID.
	Vet func(report *api.JoinReport) (formerID string, err error)
	// Dial opens a plain connection to host:port.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Connect returns the member at address, which must show exactly cert.
	Connect func(address string, cert *x509.Certificate) Cluster
	// Listen makes this server reachable under address, until release is called.
	Listen func(address string) (release func(), err error)
	// Open opens the new replica, creates it if necessary, and lets members reach it.
	Open    func(rec *localstore.JoinRecord) (Replica, error)
	Builder Builder
	// Discard deletes the replica's folder, and the pools and networks that were made for it, after a join that
	// failed. The replica must be closed already.
	Discard func(r localstore.Replica) error
	// Adopt puts the filled replica in use: it ends the join's notes in one transaction, swaps the stores and deletes
	// the old one. It must not fail half-way.
	Adopt func(rec *localstore.JoinRecord, r Replica) error
	// Architecture is that of this machine, such as "x86_64".
	Architecture string
	Now          func() time.Time
	Log          *slog.Logger
	// Failpoint, if set, is called at each step. It may return an error there, or block. It is for tests.
	Failpoint func(point string) error
}

// A Joiner brings this server into an existing cluster. The package documentation says what happens when a join is
// cut off.
type Joiner struct {
	cfg      Config
	busy     sync.Mutex
	resuming atomic.Bool // Resume holds busy
}

// New returns a Joiner.
func New(cfg Config) *Joiner { return &Joiner{cfg: cfg} }

func (j *Joiner) failpoint(point string) error {
	if j.cfg.Failpoint == nil {
		return nil
	}
	return j.cfg.Failpoint(point)
}

// attempt is one join under way.
type attempt struct {
	*Joiner
	req      api.ClusterPut
	token    *api.ClusterMemberJoinToken // nil if the client has redeemed the token already
	found    atomic.Pointer[foundMember] // the member that was found last
	excluded sync.Map                    // addresses of servers that are excluded from the cluster
	rec      *localstore.JoinRecord
	replica  Replica
	by       *api.EventRequestor // who has asked for the join
	progress func(string)
	formerID string // see Config.Vet
}

// foundMember is a member that a join talks to, with the cluster's certificate that the member has shown.
type foundMember struct {
	Cluster
	address string
	cert    *x509.Certificate
}

// Begin keeps joins from starting until end is called. It fails with api.JoinRunning while a join is under way or not
// settled: then only the cluster knows whether this server is a member.
func (j *Joiner) Begin() (end func(), err error) {
	if !j.busy.TryLock() {
		if j.resuming.Load() {
			return nil, errUnsettled()
		}
		return nil, api.JoinRunning
	}
	if _, ok := j.cfg.Notes.Join(); ok {
		j.busy.Unlock()
		return nil, errUnsettled()
	}
	return j.busy.Unlock, nil
}

// BeginSettled is Begin, but first waits, for settledTime at most, until an interrupted join is settled or the
// renewal of this server's key has ended.
func (j *Joiner) BeginSettled(ctx context.Context) (end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, settledTime)
	defer cancel()
	for {
		end, err = j.Begin()
		if err == nil {
			return end, nil
		}
		select {
		case <-time.After(askPause):
		case <-ctx.Done():
			return nil, err
		}
	}
}

func errUnsettled() error {
	return api.Errorf(api.JoinRunning, "An earlier join of this server was interrupted, and the cluster has not been reached yet to settle it").
		WithHint("make sure that this server can reach the cluster, and try again in a moment")
}

// Join makes this server a member. If it fails, the server stays as it was. The caller must have called Begin or
// BeginSettled, and must call end afterwards.
//
// Join blocks until the outcome is certain, ctx ends, or the cluster is out of reach. If the outcome is not certain
// by then, Join leaves a note, and Resume settles the join.
func (j *Joiner) Join(ctx context.Context, req api.ClusterPut, by *api.EventRequestor, progress func(string)) error {
	a := &attempt{Joiner: j, req: req, by: by, progress: progress}
	release, err := j.cfg.Listen(req.ServerAddress)
	if err != nil {
		return err
	}
	defer release()
	if err := a.prepare(ctx); err != nil {
		return err
	}
	err = a.enter(ctx)
	if err == nil {
		return nil
	}
	active, undone := a.undo(ctx)
	_, unsettled := j.cfg.Notes.Join()
	switch {
	case active:
		return nil // the answer was lost, and the server is a member
	case unsettled:
		return fmt.Errorf("%w (the join is not settled: this server goes on asking the cluster whether it is a member)", err)
	case !undone:
		return fmt.Errorf("%w (the cluster could not be told; it forgets this server within some minutes)", err)
	}
	return err
}

// prepare finds the cluster and asks it for all problems. It changes nothing anywhere.
func (a *attempt) prepare(ctx context.Context) error {
	if err := a.readToken(); err != nil {
		return err
	}
	a.progress("Looking for the cluster")
	if err := a.find(ctx); err != nil {
		return err
	}
	if err := a.failpoint(PointFound); err != nil {
		return err
	}
	a.progress("Checking with the cluster")
	if err := a.preflight(ctx); err != nil {
		return err
	}
	return a.failpoint(PointPreflight)
}

func (a *attempt) readToken() error {
	if a.req.ClusterToken == "" {
		return nil
	}
	t, err := api.ParseJoinToken(a.req.ClusterToken)
	if err != nil {
		return err
	}
	if err := t.CheckName(a.req.ServerName); err != nil {
		return err
	}
	a.token, a.req.ServerName = t, t.ServerName
	return nil
}

// preflight reports all problems in one error. This server may have the key of a member, because it is a copy of that
// member's machine. If nothing else is wrong, it makes itself a new key and asks again.
func (a *attempt) preflight(ctx context.Context) error {
	newKey, err := a.checkWithCluster(ctx)
	if !newKey {
		return err
	}
	if keyErr := a.cfg.NewKey(ctx); keyErr != nil {
		a.cfg.Log.Warn("This server has the key of a member, and gets no other one", "err", keyErr)
		return err
	}
	a.cfg.Log.Info("This server has made itself another key: a member of the cluster has the former one")
	// The cluster must be found again, because the open connections show the former key.
	if err := a.find(ctx); err != nil {
		return err
	}
	_, err = a.checkWithCluster(ctx)
	return err
}

// checkWithCluster reports all problems in one error. newKey says that a new key would solve the problem.
func (a *attempt) checkWithCluster(ctx context.Context) (newKey bool, err error) {
	var report *api.JoinReport
	err = a.ask(ctx, stepTime, func(ctx context.Context, cluster Cluster) (err error) {
		report, err = cluster.Preflight(ctx, a.joinRequest())
		return err
	})
	if err != nil {
		return false, fmt.Errorf("check with the cluster: %w", err)
	}
	if a.formerID, err = a.cfg.Vet(report); err != nil {
		return false, err
	}
	problems := append(report.Problems, a.cfg.Builder.Check(ctx, report, a.req)...)
	isKey := func(p api.Error) bool { return p.Reason == api.CertTaken }
	if others := slices.DeleteFunc(slices.Clone(problems), isKey); report.NewKey && a.cfg.Own().Generated() && len(others) > 0 {
		return false, asOne(others) // the server will make a new key when these problems are solved
	}
	return report.NewKey, asOne(problems)
}

func (a *attempt) joinRequest() api.JoinRequest {
	return api.JoinRequest{
		Token:          a.req.ClusterToken,
		Password:       api.Secret(a.req.ClusterPassword),
		Name:           a.req.ServerName,
		Address:        a.req.ServerAddress,
		Certificate:    string(a.cfg.Own().CertPEM),
		Architecture:   a.cfg.Architecture,
		CommandVersion: state.CommandVersion,
		Time:           a.cfg.Now().UTC(),
	}
}

// enter claims the token, asks for admission, fills the replica, and makes this server a member.
func (a *attempt) enter(ctx context.Context) error {
	if err := a.claim(ctx); err != nil {
		return err
	}
	a.progress("Asking for admission")
	if err := a.admit(ctx); err != nil {
		return err
	}
	a.progress("Receiving the cluster's state")
	if err := a.open(); err != nil {
		return err
	}
	err := a.watched(ctx, func(ctx context.Context) error {
		view, err := a.fill(ctx)
		if err != nil {
			return err
		}
		a.progress("Making storage pools and networks")
		made, err := a.build(ctx, view)
		if err != nil {
			return err
		}
		a.progress("Becoming a member")
		body := state.MemberActivate{ID: a.rec.Replica.ID, Entities: made}
		if view.CommandVersion() >= 2 {
			body.By = a.by
		}
		if view.CommandVersion() >= 3 {
			body.FormerID = a.formerID
		}
		return a.activate(ctx, body)
	})
	if err != nil {
		return err
	}
	return a.takeUp(ctx)
}

// claim binds the token to this server's key. With a password instead of a token, the cluster makes a token for this.
// Clients of Incus claim the token themselves, before the join.
func (a *attempt) claim(ctx context.Context) error {
	if a.token == nil && a.req.ClusterPassword == "" {
		return nil
	}
	err := a.ask(ctx, stepTime, func(ctx context.Context, cluster Cluster) error {
		return cluster.Claim(ctx, api.CertificatesPost{
			Name:        a.req.ServerName,
			Type:        api.CertificateServer,
			Certificate: string(a.cfg.Own().CertPEM),
			TrustToken:  a.req.ClusterToken,
			Password:    a.req.ClusterPassword,
		})
	})
	if err != nil && a.token == nil {
		return fmt.Errorf("show the cluster's password: %w", err)
	} else if err != nil {
		return fmt.Errorf("redeem the join token: %w", err)
	}
	return a.failpoint(PointClaimed)
}

// admit first saves a note of the join. Whatever happens after that, the next start of this server can settle the
// join.
func (a *attempt) admit(ctx context.Context) error {
	id, found := uuid.NewString(), a.found.Load()
	a.rec = &localstore.JoinRecord{
		Replica:     localstore.Replica{ID: id, Dir: id},
		Name:        a.req.ServerName,
		Address:     a.req.ServerAddress,
		ClusterCert: trust.EncodePEM(found.cert),
		Contact:     found.address,
		Started:     a.cfg.Now().UTC(),
		Returning:   a.formerID != "",
	}
	if a.token != nil {
		for _, addr := range a.token.Addresses {
			a.rec.Peers = append(a.rec.Peers, localstore.Peer{Address: addr})
		}
	}
	if err := a.cfg.Notes.SetJoin(a.rec); err != nil {
		return err
	}
	if err := a.failpoint(PointNoted); err != nil {
		return err
	}
	var adm *membership.Admission
	err := a.ask(ctx, stepTime, func(ctx context.Context, cluster Cluster) (err error) {
		adm, err = cluster.Admit(ctx, membership.AdmitRequest{
			ID:             id,
			Name:           a.req.ServerName,
			Address:        a.req.ServerAddress,
			Architecture:   a.cfg.Architecture,
			CommandVersion: state.CommandVersion,
		})
		return err
	})
	if errors.Is(err, api.NotAuthorized) { // the cluster says this to a key without a claim; ask what became of the claim
		if lost := a.askForClaim(ctx); claimLost(lost) {
			err = lost
		}
	}
	if err != nil {
		return fmt.Errorf("admission to the cluster: %w", err)
	}
	a.rec.Replica.ClusterID = adm.ClusterID
	a.rec.Peers = peersOf(adm.Peers)
	if err := a.cfg.Notes.SetJoin(a.rec); err != nil {
		return err
	}
	return a.failpoint(PointAdmitted)
}

func peersOf(peers []membership.Peer) []localstore.Peer {
	out := make([]localstore.Peer, len(peers))
	for i, p := range peers {
		out[i] = localstore.Peer{ID: p.ID, Name: p.Name, Address: p.Address, Certificate: p.Certificate, Voter: p.Voter}
	}
	return out
}

// open opens the new replica beside the old one.
func (a *attempt) open() error {
	var err error
	if a.replica, err = a.cfg.Open(a.rec); err != nil {
		return fmt.Errorf("open the new replica: %w", err)
	}
	return a.failpoint(PointOpened)
}

// watched runs f, and ends its context when going on is useless: the new replica has failed, or the cluster has ended
// the join. It closes a replica that has failed, whatever the result of f.
func (a *attempt) watched(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var failed, ended error
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case failed = <-a.replica.Failed():
			cancel()
		case <-ctx.Done():
		}
	})
	wg.Go(func() {
		if ended = a.watchClaim(ctx); ended != nil {
			cancel()
		}
	})
	err := f(ctx)
	cancel()
	wg.Wait()
	switch {
	case failed != nil:
		a.closeReplica()
		return fmt.Errorf("the new replica failed: %w", failed)
	case err != nil && ended != nil:
		return fmt.Errorf("the cluster ended the join: %w", ended)
	}
	return err
}

// watchClaim asks the cluster regularly whether this server's claim is still valid, and returns the reason if it is
// not. It returns nil when ctx ends. The replica cannot tell this: members do not talk to the replica of a server
// whose join has ended.
func (a *attempt) watchClaim(ctx context.Context) error {
	tick := time.NewTicker(watchTime)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		if err := a.askForClaim(ctx); claimLost(err) {
			return err
		}
	}
}

// askForClaim asks what has become of the claim of this server's key.
func (a *attempt) askForClaim(ctx context.Context) error {
	req := a.joinRequest()
	req.Token, req.Password = "", "" // the cluster finds the claim by the key
	return a.ask(ctx, stepTime, func(ctx context.Context, cluster Cluster) error {
		_, err := cluster.Preflight(ctx, req)
		return err
	})
}

// claimLost reports whether err says that the claim is gone, and with it the join.
func claimLost(err error) bool {
	return slices.ContainsFunc([]api.Reason{api.TokenRevoked, api.TokenExpired, api.TokenUsed, api.TokenNotClaimed},
		func(r api.Reason) bool { return errors.Is(err, r) })
}

// build makes the cluster's storage pools and networks on this server.
func (a *attempt) build(ctx context.Context, view *raftstore.View) (map[string]state.EntityMember, error) {
	ctx, cancel := context.WithTimeout(ctx, buildTime)
	defer cancel()
	made, err := a.cfg.Builder.Make(ctx, a.rec, view, a.req)
	if err != nil {
		return nil, err
	}
	return made, a.failpoint(PointBuilt)
}

// fill waits until the new replica holds everything that the cluster had acknowledged.
func (a *attempt) fill(ctx context.Context) (*raftstore.View, error) {
	ctx, cancel := context.WithTimeout(ctx, fillTime)
	defer cancel()
	if err := a.replica.Ready(ctx); err != nil {
		return nil, fmt.Errorf("be added to the cluster: %w", err)
	}
	if err := a.failpoint(PointReady); err != nil {
		return nil, err
	}
	view, err := a.replica.Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("receive the cluster's state: %w", err)
	}
	if _, ok := view.Member(a.rec.Replica.ID); !ok {
		return nil, forgotten()
	}
	return view, a.failpoint(PointFilled)
}

// activate makes this server a member, by one entry in the log.
func (a *attempt) activate(ctx context.Context, body state.MemberActivate) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	a.rec.Activating = true
	if err := a.cfg.Notes.SetJoin(a.rec); err != nil {
		return err
	}
	_, err := raftstore.Propose(ctx, a.replica, state.KindMemberActivate, a.cfg.Now(), nil, body)
	switch {
	case errors.Is(err, api.NotAuthorized): // whoever leads has dropped this server, such as with its token
		return forgotten()
	case err != nil:
		return fmt.Errorf("become a member: %w", err)
	}
	return a.failpoint(PointActivated)
}

func forgotten() error {
	return api.Errorf(api.JoinAborted, "The join was aborted: the cluster does not know this server any more")
}

// takeUp puts the filled replica in use on this server.
func (a *attempt) takeUp(ctx context.Context) error {
	if err := a.cfg.Adopt(a.rec, a.replica); err != nil {
		return err
	}
	membership.Settle(ctx, a.replica)
	return a.failpoint(PointAdopted)
}
