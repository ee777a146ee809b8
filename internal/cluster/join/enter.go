package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// enter claims the token, requests admission, synchronizes the new database, and makes this server a member.
func (a *attempt) enter(ctx context.Context) error {
	if err := a.claim(ctx); err != nil {
		return err
	}
	a.progress("Requesting admission")
	if err := a.admit(ctx); err != nil {
		return err
	}
	a.progress("Receiving the cluster's state")
	if err := a.open(); err != nil {
		return err
	}
	err := a.supervise(ctx, func(ctx context.Context) error {
		view, err := a.synchronize(ctx)
		if err != nil {
			return err
		}
		if err := a.prepareImport(ctx, view); err != nil {
			return err
		}
		a.progress("Creating storage pools and networks")
		created, err := a.build(ctx, view)
		if err != nil {
			return err
		}
		a.progress("Becoming a member")
		return a.activate(ctx, state.MemberActivate{ID: a.rec.Replica.ID, Entities: created, By: a.by, FormerID: a.formerID})
	})
	if err != nil {
		return err
	}
	return a.commit(ctx)
}

// claim binds the token to this server's key. With a password instead of a token, the cluster creates a token first.
// Clients of Incus claim the token themselves, before the join.
func (a *attempt) claim(ctx context.Context) error {
	if a.token == nil && a.req.ClusterPassword == "" {
		return nil
	}
	err := a.call(ctx, stepTimeout, func(ctx context.Context, cluster Cluster) error {
		return cluster.Claim(ctx, api.CertificatesPost{
			Name:        a.req.ServerName,
			Type:        api.CertificateServer,
			Certificate: string(a.cfg.Own().CertPEM),
			TrustToken:  a.req.ClusterToken,
			Password:    a.req.ClusterPassword,
		})
	})
	if err != nil && a.token == nil {
		return fmt.Errorf("authenticate with the cluster password: %w", err)
	} else if err != nil {
		return fmt.Errorf("redeem the join token: %w", err)
	}
	return a.cfg.Failpoint.At(PointClaimed)
}

// admit first saves a record of the join, from which the next start of this server can resolve the join after any
// failure.
func (a *attempt) admit(ctx context.Context) error {
	id, found := uuid.NewString(), a.found.Load()
	a.rec = &localstore.JoinRecord{
		Replica:     localstore.Replica{ID: id, Dir: id},
		Name:        a.req.ServerName,
		Address:     a.req.ServerAddress,
		ClusterCert: trust.EncodePEM(found.cert),
		Contact:     found.address,
		Started:     a.cfg.Now().UTC(),
		KeepsData:   a.formerID != "" || a.req.KeepData,
	}
	if a.token != nil {
		for _, addr := range a.token.Addresses {
			a.rec.Peers = append(a.rec.Peers, localstore.Peer{Address: addr})
		}
	}
	if err := a.cfg.Records.SetJoin(a.rec); err != nil {
		return err
	}
	if err := a.cfg.Failpoint.At(PointRecorded); err != nil {
		return err
	}
	var adm *membership.Admission
	err := a.call(ctx, stepTimeout, func(ctx context.Context, cluster Cluster) (err error) {
		adm, err = cluster.Admit(ctx, membership.AdmitRequest{
			ID:             id,
			Name:           a.req.ServerName,
			Address:        a.req.ServerAddress,
			Architecture:   a.cfg.Architecture,
			CommandVersion: state.CommandVersion,
			MeshKey:        a.meshKey,
		})
		return err
	})
	if errors.Is(err, api.NotAuthorized) { // the cluster says this to a key without a claim; ask what became of the claim
		if _, lost := a.checkClaim(ctx); claimLost(lost) {
			err = lost
		}
	}
	if err != nil {
		return fmt.Errorf("admission to the cluster: %w", err)
	}
	a.rec.Replica.ClusterID = adm.ClusterID
	a.rec.Peers = peersOf(adm.Peers)
	if err := a.cfg.Records.SetJoin(a.rec); err != nil {
		return err
	}
	a.cfg.Mesh.Refresh(ctx)
	return a.cfg.Failpoint.At(PointAdmitted)
}

func peersOf(peers []membership.Peer) []localstore.Peer {
	out := make([]localstore.Peer, len(peers))
	for i, p := range peers {
		out[i] = localstore.Peer{ID: p.ID, Name: p.Name, Address: p.Address, Certificate: p.Certificate, Voter: p.Voter}
	}
	return out
}

// open opens the new database beside the old one.
func (a *attempt) open() error {
	var err error
	if a.database, err = a.cfg.Open(a.rec); err != nil {
		return fmt.Errorf("open the new database: %w", err)
	}
	return a.cfg.Failpoint.At(PointOpened)
}

// supervise runs f, and cancels its context when the join cannot succeed: the new database has failed, the cluster has ended
// the join, or the leader is unreachable. It closes a database that has failed, whatever the result of f.
func (a *attempt) supervise(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var failed, ended error
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case failed = <-a.database.Failed():
			cancel()
		case <-ctx.Done():
		}
	})
	wg.Go(func() {
		ended = a.watchCluster(ctx)
		if ended != nil {
			cancel()
		}
	})
	err := f(ctx)
	cancel()
	wg.Wait()
	switch {
	case failed != nil:
		a.closeDatabase()
		return fmt.Errorf("the new database failed: %w", failed)
	case err != nil && ended != nil:
		return ended
	}
	return err
}

// watchCluster regularly checks that this server's claim is still valid and that the leader reaches this server. It
// returns the reason if not, and nil when ctx ends. The database cannot tell either: it merely hears nothing.
func (a *attempt) watchCluster(ctx context.Context) error {
	tick := time.NewTicker(claimCheckInterval)
	defer tick.Stop()
	var link leaderWatch
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		report, err := a.checkClaim(ctx)
		if claimLost(err) {
			return fmt.Errorf("the cluster aborted the join: %w", err)
		}
		if err != nil {
			continue
		}
		if err := a.watchLeader(ctx, &link, report.Leader); err != nil {
			return err
		}
	}
}

// checkClaim repeats the preflight, which fails if the token claim of this server's key has ended.
func (a *attempt) checkClaim(ctx context.Context) (report *api.JoinReport, err error) {
	err = a.call(ctx, stepTimeout, func(ctx context.Context, cluster Cluster) (err error) {
		report, err = cluster.Preflight(ctx, a.claimRequest())
		return err
	})
	return report, err
}

// claimRequest is joinRequest after the claim, which the cluster finds by this server's key.
func (a *attempt) claimRequest() api.JoinRequest {
	req := a.joinRequest()
	req.Token, req.Password = "", ""
	return req
}

// claimLost reports whether err says that the claim is gone, and with it the join.
func claimLost(err error) bool {
	return slices.ContainsFunc([]api.Reason{api.TokenRevoked, api.TokenExpired, api.TokenUsed, api.TokenNotClaimed},
		func(r api.Reason) bool { return errors.Is(err, r) })
}

// build creates the cluster's storage pools and networks on this server.
func (a *attempt) build(ctx context.Context, view *raftstore.View) (map[string]state.EntityMember, error) {
	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	created, err := a.cfg.Builder.Make(ctx, a.rec, view, a.req, a.plan.Kept)
	if err != nil {
		return nil, err
	}
	return created, a.cfg.Failpoint.At(PointBuilt)
}

// synchronize waits until the new database holds everything that the cluster had acknowledged.
func (a *attempt) synchronize(ctx context.Context) (*raftstore.View, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if err := a.database.Ready(ctx); errors.Is(err, api.VersionTooOld) {
		return nil, errOldCluster()
	} else if err != nil {
		return nil, fmt.Errorf("be added to the cluster: %w", err)
	}
	if err := a.cfg.Failpoint.At(PointReady); err != nil {
		return nil, err
	}
	view, err := FirstRead(ctx, a.database)
	if err != nil {
		return nil, fmt.Errorf("receive the cluster's state: %w", a.explainNoLeader(ctx, err))
	}
	if view.IsOutdated() { // the members that have answered run the last release, but another one does not
		return nil, errOldCluster()
	}
	self, ok := view.Member(a.rec.Replica.ID)
	if !ok {
		return nil, errAborted()
	}
	a.rec.Number = self.Number
	return view, a.cfg.Failpoint.At(PointFilled)
}

// FirstRead reads the database of a join. The database has had no leader since it was opened, so Read alone would give up on a
// leader whose first message is late.
func FirstRead(ctx context.Context, database Database) (*raftstore.View, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	deadline := time.Now().Add(stepTimeout)
	for {
		view, err := database.Read(ctx)
		if !errors.Is(err, api.NoQuorum) || time.Now().After(deadline) || !wait.Sleep(ctx, retryInterval) {
			return view, err
		}
	}
}

// activate makes this server a member, by one entry in the log.
func (a *attempt) activate(ctx context.Context, body state.MemberActivate) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	a.rec.Activating = true
	if err := a.cfg.Records.SetJoin(a.rec); err != nil {
		return err
	}
	_, err := raftstore.Propose(ctx, a.database, state.KindMemberActivate, a.cfg.Now(), nil, body)
	switch {
	case errors.Is(err, api.NotAuthorized): // the leader has dropped this server, for example with its token
		return errAborted()
	case err != nil:
		return fmt.Errorf("become a member: %w", err)
	}
	return a.cfg.Failpoint.At(PointActivated)
}

func errOldCluster() error {
	return api.Errorf(api.VersionTooOld, "This server can join only a cluster whose members all run incusd 0.%d.0 or later", state.MinCommandVersion).
		WithHint("%s", state.UpgradeAdvice)
}

func errAborted() error {
	return api.Errorf(api.JoinAborted, "The join was aborted: the cluster no longer has a record of this server")
}

// commit puts the synchronized database in use on this server.
func (a *attempt) commit(ctx context.Context) error {
	if a.importsData() {
		a.progress("Importing this server's instances and volumes")
	}
	if err := a.putInUse(ctx, a.rec, a.database); err != nil {
		return err
	}
	a.cfg.Mesh.Refresh(ctx)
	membership.Settle(ctx, a.database)
	a.awaitLinks(ctx)
	return a.cfg.Failpoint.At(PointAdopted)
}
