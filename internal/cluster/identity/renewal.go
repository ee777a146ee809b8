package identity

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// checkInterval is how often Run checks whether a renewal is due.
	checkInterval = 10 * time.Second
	// proposeTimeout limits one change of the member's row.
	proposeTimeout = 10 * time.Second
)

// Failpoints of a renewal. Each follows the step that it names.
const (
	PointSaved     = "identity.noted"
	PointProposed  = "identity.proposed"
	PointInstalled = "identity.adopted"
)

// RenewerConfig configures a Renewer. All fields are required.
type RenewerConfig struct {
	// BlockJoins keeps joins from starting until unblock is called. It fails while a join is running or unresolved:
	// the cluster knows a joining server by its certificate, which must not change meanwhile.
	BlockJoins func() (unblock func(), err error)
	// ClockAgrees reports whether the wall clock can be trusted to decide that a renewal is due; see ClockCheck.
	ClockAgrees func(ctx context.Context) bool
	// OnInstall is called when a renewal has installed a new key pair.
	OnInstall func()
}

// A Renewer replaces the server's key pair in four steps, and resumes after a crash at any of them:
//
//  1. Save the new pair beside the current one.
//  2. Write the new certificate into the member's row, endorsed by the current key.
//  3. Replace the files of the current pair.
//  4. Remove the former certificate from the row.
//
// Members that have applied step 2 accept both certificates, and the others accept the endorsement.
type Renewer struct {
	cfg  RenewerConfig
	env  controller.Env
	keys *Keys
	// renewing serializes renewals.
	renewing lock.Mutex
}

// NewRenewer returns a Renewer for keys.
func NewRenewer(keys *Keys, cfg RenewerConfig) *Renewer {
	return &Renewer{cfg: cfg, env: keys.cfg.Env, keys: keys}
}

// Run renews the certificate when it is due, and resumes interrupted renewals, until ctx ends.
func (r *Renewer) Run(ctx context.Context) {
	loop := controller.Loop{Watch: controller.Members, Interval: checkInterval, Failure: "server certificate renewal failed; retrying"}
	loop.Run(ctx, r.env, func(ctx context.Context, _ *controller.Pass) error { return r.reconcile(ctx) })
}

// reconcile runs the steps that are due. It does nothing during a join.
func (r *Renewer) reconcile(ctx context.Context) error {
	defer r.renewing.Lock("")()
	s, _ := r.nextStep()
	if s == stepNone || s == stepGenerate && !r.cfg.ClockAgrees(ctx) {
		return nil
	}
	unblock, err := r.cfg.BlockJoins()
	if err != nil {
		return nil // Run retries
	}
	defer unblock()
	return r.finish(ctx)
}

// Regenerate gives a standalone or returning server a new key pair. It refuses to replace one that an administrator
// has supplied to a standalone server, whose clients trust it. A returning member shows its pair only to other members, and
// cannot rejoin without a new one, so it sets a supplied pair aside. The caller must have blocked joins.
func (r *Renewer) Regenerate(ctx context.Context) error {
	defer r.renewing.Lock("")()
	if r.env.Store.Local().Cluster().Enabled {
		return r.installForRejoin(ctx)
	}
	if !r.keys.Server().Generated() {
		return errors.New("its certificate was supplied by an administrator")
	}
	if err := r.runStep(ctx, stepGenerate, nil); err != nil {
		return err
	}
	return r.finish(ctx)
}

// finish runs steps until none is due.
func (r *Renewer) finish(ctx context.Context) error {
	for {
		s, next := r.nextStep()
		if s == stepNone {
			return nil
		}
		if err := r.runStep(ctx, s, next); err != nil {
			return err
		}
	}
}

// nextStep returns the step that is due, and the pending key pair, if any.
func (r *Renewer) nextStep() (step, *trust.KeyPair) {
	view := r.env.Store.Local()
	row, ok := view.Member(r.env.Store.ID())
	if !ok || row.State != state.MemberActive {
		return stepNone, nil
	}
	current, next, pending := r.keys.Server(), r.keys.loadNext(), ""
	if next != nil {
		pending = next.Fingerprint()
	}
	return plan(row, current.Fingerprint(), pending, renewalDue(current, view.Cluster().Enabled, r.env.Now())), next
}

func (r *Renewer) runStep(ctx context.Context, s step, next *trust.KeyPair) error {
	current := r.keys.Server()
	switch s {
	case stepGenerate:
		pair, err := r.keys.Generate()
		if err != nil {
			return err
		}
		if err := r.keys.saveNext(pair); err != nil {
			return err
		}
		return r.env.Failpoint.At(PointSaved)
	case stepPropose:
		err := r.proposeNext(ctx, current, next)
		if errors.Is(err, api.CertTaken) || errors.Is(err, api.Conflict) {
			r.keys.removeNext()
		}
		if err != nil {
			return err
		}
		return r.env.Failpoint.At(PointProposed)
	case stepInstall:
		if err := r.keys.install(next); err != nil {
			return err
		}
		r.cfg.OnInstall()
		return r.env.Failpoint.At(PointInstalled)
	case stepConfirm:
		return r.updateRow(ctx, state.MemberCertificate{Fingerprint: current.Fingerprint(), Shown: true})
	case stepDiscard:
		r.keys.removeNext()
	}
	return nil
}

// proposeNext writes the certificate of next into the member's row, endorsed by the key of current.
func (r *Renewer) proposeNext(ctx context.Context, current, next *trust.KeyPair) error {
	until := next.Cert.NotAfter
	endorsement, err := current.Endorse(next.Cert, r.env.Now(), until)
	if err != nil {
		return err
	}
	return r.updateRow(ctx, state.MemberCertificate{
		Expect: current.Fingerprint(), Certificate: trust.EncodePEM(next.Cert), Fingerprint: next.Fingerprint(), Endorsement: endorsement, Until: until.UTC(),
	})
}

func (r *Renewer) updateRow(ctx context.Context, body state.MemberCertificate) error {
	body.ID = r.env.Store.ID()
	return r.env.ProposeWithin(ctx, proposeTimeout, state.KindMemberCert, body, nil)
}

// Replace installs a key pair that an administrator supplies. It fails with api.BadRequest in a cluster.
func (r *Renewer) Replace(ctx context.Context, certPEM, keyPEM string) error {
	view := r.env.Store.Local()
	if !view.Loaded() {
		return api.Errorf(api.Unavailable, "Daemon is starting up")
	}
	if view.Cluster().Enabled {
		return api.Errorf(api.BadRequest, "Server certificate updates aren't supported in clusters").
			WithHint("replace the cluster certificate: incus cluster update-certificate CERT KEY; member certificates are renewed automatically")
	}
	pair, err := trust.CheckPair(certPEM, keyPEM, r.env.Now())
	if err != nil {
		return err
	}
	unblock, err := r.cfg.BlockJoins()
	if err != nil {
		return err
	}
	unlock := r.renewing.Lock("")
	err = r.proposeSupplied(ctx, pair)
	unlock()
	unblock()
	if err != nil {
		return err
	}
	return r.reconcile(ctx)
}

// proposeSupplied runs the first two steps of a renewal with a supplied key pair.
func (r *Renewer) proposeSupplied(ctx context.Context, pair *trust.KeyPair) error {
	current := r.keys.Server()
	if string(current.CertPEM) == string(pair.CertPEM) {
		return nil
	}
	if trust.Same(current.Cert, pair.Cert) { // only the intermediates differ, and they do not identify the server
		return r.keys.install(pair)
	}
	if err := r.keys.saveNext(pair); err != nil {
		return err
	}
	if err := r.proposeNext(ctx, current, pair); err != nil {
		if !errors.Is(err, api.OutcomeUnknown) {
			r.keys.removeNext()
		}
		return fmt.Errorf("replace the server's certificate: %w", err)
	}
	return nil
}
