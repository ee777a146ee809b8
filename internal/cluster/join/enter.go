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
	"incusd/internal/localstore"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// enter claims the token, asks for admission, fills the replica, and makes this server a member.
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
	err := a.watched(ctx, func(ctx context.Context) error {
		view, err := a.fill(ctx)
		if err != nil {
			return err
		}
		a.progress("Creating storage pools and networks")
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
		return fmt.Errorf("authenticate with the cluster password: %w", err)
	} else if err != nil {
		return fmt.Errorf("redeem the join token: %w", err)
	}
	return a.cfg.Failpoint.At(PointClaimed)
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
	if err := a.cfg.Failpoint.At(PointNoted); err != nil {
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
	return a.cfg.Failpoint.At(PointAdmitted)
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
	return a.cfg.Failpoint.At(PointOpened)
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
		return fmt.Errorf("the cluster aborted the join: %w", ended)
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
	return made, a.cfg.Failpoint.At(PointBuilt)
}

// fill waits until the new replica holds everything that the cluster had acknowledged.
func (a *attempt) fill(ctx context.Context) (*raftstore.View, error) {
	ctx, cancel := context.WithTimeout(ctx, fillTime)
	defer cancel()
	if err := a.replica.Ready(ctx); err != nil {
		return nil, fmt.Errorf("be added to the cluster: %w", err)
	}
	if err := a.cfg.Failpoint.At(PointReady); err != nil {
		return nil, err
	}
	view, err := a.replica.Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("receive the cluster's state: %w", err)
	}
	if _, ok := view.Member(a.rec.Replica.ID); !ok {
		return nil, forgotten()
	}
	return view, a.cfg.Failpoint.At(PointFilled)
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
	return a.cfg.Failpoint.At(PointActivated)
}

func forgotten() error {
	return api.Errorf(api.JoinAborted, "The join was aborted: the cluster no longer has a record of this server")
}

// takeUp puts the filled replica in use on this server.
func (a *attempt) takeUp(ctx context.Context) error {
	if err := a.cfg.Adopt(a.rec, a.replica); err != nil {
		return err
	}
	membership.Settle(ctx, a.replica)
	return a.cfg.Failpoint.At(PointAdopted)
}
