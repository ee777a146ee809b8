package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

const (
	// endorsementTTL is the minimum time for which a client that has pinned the previous certificate can follow the
	// endorsement. So a remote that is used twice a year keeps working.
	endorsementTTL = 365 * 24 * time.Hour
	// rotateAttempts limits the attempts at a rotation that races with another one or with a new token.
	rotateAttempts = 5
)

// UpdateCertificate replaces the certificate that all members show by one that an administrator supplies. The key of
// the current certificate endorses the new one. A bad pair is refused before anything changes; see trust.CheckPair.
// UpdateCertificate is idempotent. It fails with NotClustered, and blocks until the change is committed or
// ctx ends.
func (s *Admissions) UpdateCertificate(ctx context.Context, certPEM, keyPEM string, requestor *api.EventRequestor) error {
	pair, err := trust.CheckPair(certPEM, keyPEM, s.env.Now())
	if err != nil {
		return err
	}
	err = s.rotate(ctx, requestor, func(view *state.View) (*state.ClusterCertificate, error) {
		if view.Cluster().Certificate == string(pair.CertPEM) {
			return nil, nil
		}
		body, err := endorsed(view, pair, s.env.Now())
		if err == nil {
			body.Supplied = true
		}
		return body, err
	})
	if err == nil {
		s.env.Log.Info("Cluster certificate replaced", "fingerprint", pair.Fingerprint())
	}
	return err
}

// RotateKey gives the cluster a new key, and the live join tokens new secrets. The current key does not endorse the
// new one, so somebody who stole it cannot lead clients to a key of their own. It fails with NotClustered, and blocks
// until the change is committed or ctx ends.
func (s *Admissions) RotateKey(ctx context.Context, requestor *api.EventRequestor) error {
	if err := s.awaitRemovals(ctx); err != nil {
		return err
	}
	err := s.rotate(ctx, requestor, func(view *state.View) (*state.ClusterCertificate, error) { return unendorsed(view, s.env.Now()) })
	if err == nil {
		s.env.Log.Info("Cluster key rotated")
	}
	return err
}

// rotate reads the state and proposes the command that plan makes from it. It tries again if the state has changed by
// then. If plan returns nil, there is nothing to do.
func (s *Admissions) rotate(ctx context.Context, requestor *api.EventRequestor, plan func(*state.View) (*state.ClusterCertificate, error)) error {
	for try := 1; ; try++ {
		view, err := s.readClustered(ctx)
		if err != nil {
			return err
		}
		body, err := plan(view.View)
		if err != nil || body == nil {
			return err
		}
		err = s.env.Propose(ctx, state.KindClusterCert, body, requestor)
		if !errors.Is(err, api.Conflict) || try == rotateAttempts {
			return err
		}
	}
}

// endorsed makes the command that replaces the current certificate by next, endorsed by the current key.
func endorsed(view *state.View, next *trust.KeyPair, now time.Time) (*state.ClusterCertificate, error) {
	c := view.Cluster()
	present, err := trust.NewKeyPair([]byte(c.Certificate), []byte(c.Key))
	if err != nil {
		return nil, api.Errorf(api.Internal, "The current cluster key cannot endorse a new one: %v", err).
			WithHint("generate a new cluster key instead: incus cluster rotate-key")
	}
	until := endorsedUntil(view, now, next.Cert.NotAfter)
	endorsement, err := present.Endorse(next.Cert, now, until)
	if err != nil {
		return nil, err
	}
	body := certificateBody(c, next)
	body.Endorsement, body.Until = endorsement, until.UTC()
	return body, nil
}

// unendorsed makes the command that replaces the current key pair by a new one, and gives the tokens new secrets.
func unendorsed(view *state.View, now time.Time) (*state.ClusterCertificate, error) {
	c := view.Cluster()
	next, err := generateLike(c, now)
	if err != nil {
		return nil, err
	}
	body := certificateBody(c, next)
	body.Reissue = tokens.Reissues(view)
	return body, nil
}

func certificateBody(c state.Cluster, next *trust.KeyPair) *state.ClusterCertificate {
	return &state.ClusterCertificate{
		Expect: c.CertificateHash(), Certificate: string(next.CertPEM), Key: string(next.KeyPEM), Fingerprint: next.Fingerprint(),
	}
}

// generateLike makes a key pair whose certificate has the same names as the cluster's current one: a client that pins
// the current certificate asks for the first of its names.
func generateLike(c state.Cluster, now time.Time) (*trust.KeyPair, error) {
	hosts := trust.LocalHosts()
	if cert, err := trust.ParseCertificate(c.Certificate); err == nil && len(cert.DNSNames)+len(cert.IPAddresses) > 0 {
		hosts = cert.DNSNames
		for _, ip := range cert.IPAddresses {
			hosts = append(hosts, ip.String())
		}
	}
	pair, err := trust.GenerateAt(now, trust.Server, hosts...)
	if err != nil {
		return nil, fmt.Errorf("generate the cluster key pair: %w", err)
	}
	return pair, nil
}

// endorsedUntil returns when the endorsement may end. That is after endorsementTTL, and not while a live token names an
// earlier certificate. A token without an expiry counts until the next certificate ends.
func endorsedUntil(view *state.View, now, nextEnds time.Time) time.Time {
	until := now.Add(endorsementTTL)
	for _, t := range view.Tokens() {
		if t.Ended != "" {
			continue
		}
		expires := t.ExpiresAt
		if expires.IsZero() {
			expires = nextEnds
		}
		if expires.After(until) {
			until = expires
		}
	}
	return until
}

// awaitRotation waits until the cluster has the new key that a removal asked for. If it fails with Timeout, the
// leader still goes on with it.
func (s *Admissions) awaitRotation(ctx context.Context) error {
	for {
		var changed <-chan struct{}
		if view, err := s.env.Store.Read(ctx); err == nil {
			if !view.Cluster().RotateKey {
				return nil
			}
			changed = view.WatchMembers()
		}
		if !sleep(ctx, removalPollInterval, changed) {
			return api.Errorf(api.Timeout, "The member was removed, but the cluster key has not been rotated yet").
				WithDetail(api.KeyNotRotated).WithHint("the leader keeps retrying; to be certain, run: incus cluster rotate-key")
		}
	}
}

// maintainCertificate renews the cluster certificate in time, and rotates the key after the removal of a member that
// must lose access to it. It does not renew a certificate that an administrator supplied; a warning says when that is
// due.
func (t *term) maintainCertificate(ctx context.Context) {
	loop := controller.Loop{
		Watch: controller.Members, Interval: t.set.SweepInterval,
		Failure: "The cluster's certificate was not replaced; retrying", Level: slog.LevelError,
	}
	loop.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error { return t.renew(ctx, pass.View) })
}

func (t *term) renew(ctx context.Context, view *raftstore.View) error {
	c, now := view.Cluster(), t.env.Now()
	if !c.Enabled || c.Leader != t.env.Store.ID() {
		return nil
	}
	var body *state.ClusterCertificate
	switch {
	case c.RotateKey && hasStaleServer(view.View, t.raft.Servers()):
		return nil // otherwise the removed server would be sent the new key, too
	case c.RotateKey:
		next, err := unendorsed(view.View, now)
		if err != nil {
			return err
		}
		body = next
	case renewalDue(c, now):
		if !t.set.ClockAgrees(ctx) {
			return nil
		}
		next, err := generateLike(c, now)
		if err != nil {
			return err
		}
		if body, err = endorsed(view.View, next, now); err != nil {
			return err
		}
	default:
		return nil
	}
	if err := t.propose(ctx, state.KindClusterCert, body); err != nil {
		return err
	}
	t.env.Log.Info("The cluster's certificate was replaced automatically",
		"fingerprint", body.Fingerprint, "new key for clients to confirm", body.Endorsement == "")
	return nil
}

// hasStaleServer reports whether Raft still has a server that is no longer a member. Raft may send committed entries to
// such a server.
func hasStaleServer(view *state.View, servers []state.Server) bool {
	return slices.ContainsFunc(servers, func(s state.Server) bool {
		_, member := view.Member(s.ID)
		return !member
	})
}

// awaitRemovals waits until every server in Raft's configuration is a member.
func (s *Admissions) awaitRemovals(ctx context.Context) error {
	for {
		view, err := s.env.Store.Read(ctx)
		if err != nil {
			return err
		}
		if !hasStaleServer(view.View, view.Servers()) {
			return nil
		}
		if !sleep(ctx, removalPollInterval, view.WatchMembers()) {
			return api.Errorf(api.Timeout, "A removed server still receives the log, and would receive the new key").
				WithHint("try again in a moment: incus cluster rotate-key")
		}
	}
}

// renewalDue reports whether a certificate that the cluster made itself is close to its end, or not valid yet.
func renewalDue(c state.Cluster, now time.Time) bool {
	if c.Supplied {
		return false
	}
	cert, err := trust.ParseCertificate(c.Certificate)
	return err == nil && trust.RenewalDue(cert, now)
}
