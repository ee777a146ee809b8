package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// identityInterval is how often the server checks whether its certificate must be renewed.
	identityInterval = 10 * time.Second
	// identityTime limits one change of the member's row.
	identityTime = 10 * time.Second
)

// Steps of a renewal, for Config.Reach. Each names what has just been done.
const (
	PointIdentityNoted    = "identity.noted"
	PointIdentityProposed = "identity.proposed"
	PointIdentityAdopted  = "identity.adopted"
)

// identity is this server's own key pair. The server shows it to other members, and to clients while it is
// standalone.
//
// It is renewed in four steps, and a crash may follow each of them:
//   - The server saves the new pair in files beside the old one.
//   - It writes the new certificate into its member row, with an endorsement by the old key.
//   - It replaces the files of the old pair.
//   - It removes the old certificate from the row.
//
// Members that know the new row accept both certificates. Members that do not know it yet accept the endorsement. So
// the server is never locked out.
type identity struct {
	paths Paths
	local func() *raftstore.View
	id    func() string
	now   func() time.Time
	log   *slog.Logger

	renewing sync.Mutex // one renewal at a time
	own      atomic.Pointer[trust.KeyPair]
	cache    chainCache
}

// pair returns the key pair in server.crt and server.key.
func (i *identity) pair() *trust.KeyPair { return i.own.Load() }

// chained returns the same pair together with the endorsements in the member's row, which prove that it has replaced
// earlier pairs.
func (i *identity) chained() *trust.KeyPair {
	own := i.pair()
	view := i.local()
	if view == nil {
		return own
	}
	m, ok := view.Member(i.id())
	if !ok || m.Fingerprint != own.Fingerprint() || len(m.Endorsements) == 0 {
		return own
	}
	pair, err := i.cache.get(string(own.CertPEM), chainOf(m.Endorsements, i.now()), func() (*trust.KeyPair, error) { return own, nil })
	if err != nil {
		i.log.Error("what this server's former key endorsed cannot be read", "err", err)
		return own
	}
	return pair
}

func (i *identity) tls() *tls.Certificate { return &i.chained().TLS }

func (p Paths) serverCert() string { return filepath.Join(p.Dir, "server.crt") }
func (p Paths) serverKey() string  { return filepath.Join(p.Dir, "server.key") }
func (p Paths) nextCert() string   { return filepath.Join(p.Dir, "server.next.crt") }
func (p Paths) nextKey() string    { return filepath.Join(p.Dir, "server.next.key") }

// loadOwn loads this server's key pair, and makes it at the first start. It never makes a new pair for a member: the
// other members know it by its old key, and would take it for a stranger.
func (d *Daemon) loadOwn() (*trust.KeyPair, error) {
	if len(d.local.Peers()) < 2 { // this server is one of the peers
		return trust.LoadOrGenerate(d.cfg.Paths.Dir, "server", d.cfg.Now())
	}
	pair, err := trust.Load(d.cfg.Paths.serverCert(), d.cfg.Paths.serverKey())
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "This server is a member of a cluster, and cannot show its key: %v", err).
			WithHint("put both files back as they were, from a backup for example. If they are lost: move INCUS_DIR to another place, since volumes " +
				"may be in it, start incusd, and let this server take its own place with a token of: incus cluster replace NAME")
	}
	return pair, nil
}

// next returns the saved pair that will replace the present one; nil if there is none. It also returns nil if the
// files cannot be read. That is safe: either the new pair is not in the member's row yet, or the row still accepts
// the present certificate.
func (i *identity) next() *trust.KeyPair {
	pair, err := trust.Load(i.paths.nextCert(), i.paths.nextKey())
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			i.log.Warn("the next key pair of this server cannot be read", "err", err)
		}
		return nil
	}
	return pair
}

func (i *identity) note(next *trust.KeyPair) error {
	return next.Save(i.paths.nextCert(), i.paths.nextKey())
}

// forget deletes the saved next pair.
func (i *identity) forget() {
	for _, f := range []string{i.paths.nextKey(), i.paths.nextCert()} {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			i.log.Warn("remove a key pair that is not needed any more", "err", err)
		}
	}
}

// adopt makes the saved next pair the present one.
func (i *identity) adopt(next *trust.KeyPair) error {
	if err := next.Save(i.paths.serverCert(), i.paths.serverKey()); err != nil {
		return err
	}
	i.own.Store(next)
	i.forget()
	i.log.Info("this server shows its new certificate", "fingerprint", next.Fingerprint())
	return nil
}

// An identityStep is the next thing to do about this server's certificate.
type identityStep int

const (
	identityRest    identityStep = iota
	identityRenew                // make another pair
	identityPropose              // write the next pair into the row
	identityAdopt                // the row has the next pair: show it
	identityConfirm              // the row may forget the former certificate
	identityDrop                 // the next pair is of no use: delete it
)

// planIdentity decides on the next step. It looks at the member's row and at the fingerprints of the present and the
// next pair; next is "" if there is none.
func planIdentity(row *state.Member, own, next string, due bool) identityStep {
	switch {
	case next == own && next != "":
		return identityDrop
	case next != "" && row.Fingerprint == next:
		return identityAdopt
	case row.Fingerprint != own:
		return identityRest // this program did not cause this; see docs/certificates.md
	case next != "":
		return identityPropose
	case row.Former != "":
		return identityConfirm
	case due:
		return identityRenew
	}
	return identityRest
}

// identityDue reports whether the server should make itself a new certificate. It renews a certificate that it made
// itself in time. It replaces a certificate that an administrator supplied only if that has expired and the server is
// a member, because nothing else looks after a member's own certificate.
func identityDue(own *trust.KeyPair, member bool, now time.Time) bool {
	if own.Generated() {
		return trust.RenewalDue(own.Cert, now)
	}
	return member && now.After(own.Cert.NotAfter)
}

// keepIdentity renews this server's certificate in time, and finishes renewals that were cut off.
func (d *Daemon) keepIdentity() {
	for {
		swapped := d.swap()
		view := d.current.Local()
		if err := d.tendIdentity(d.ctx); err != nil && d.ctx.Err() == nil {
			d.log.Warn("this server's certificate was not renewed; trying again", "err", err)
		}
		select {
		case <-view.WatchMembers():
		case <-time.After(identityInterval):
		case <-swapped:
		case <-d.ctx.Done():
			return
		}
	}
}

// tendIdentity takes the steps that are due. It does nothing while a join is under way, because the cluster knows the
// joining server by its certificate.
func (d *Daemon) tendIdentity(ctx context.Context) error {
	d.own.renewing.Lock()
	defer d.own.renewing.Unlock()
	step, _ := d.identityStep()
	if step == identityRest || step == identityRenew && !d.clockAgrees(ctx) {
		return nil
	}
	end, err := d.joiner.Begin()
	if err != nil {
		return nil // the loop tries again
	}
	defer end()
	return d.finishIdentity(ctx)
}

// finishIdentity takes steps until none is due.
func (d *Daemon) finishIdentity(ctx context.Context) error {
	for {
		step, next := d.identityStep()
		if step == identityRest {
			return nil
		}
		if err := d.takeIdentityStep(ctx, step, next); err != nil {
			return err
		}
	}
}

// newKey gives this server, which is in no cluster, a new key pair. The caller must keep joins from starting. newKey
// refuses to replace a pair that an administrator has supplied.
func (d *Daemon) newKey(ctx context.Context) error {
	d.own.renewing.Lock()
	defer d.own.renewing.Unlock()
	if !d.own.pair().Generated() {
		return errors.New("its certificate was supplied by an administrator")
	}
	if err := d.takeIdentityStep(ctx, identityRenew, nil); err != nil {
		return err
	}
	return d.finishIdentity(ctx)
}

// identityStep returns the step that is due, and the next pair; nil if there is none.
func (d *Daemon) identityStep() (identityStep, *trust.KeyPair) {
	view := d.current.Local()
	row, ok := view.Member(d.current.ID())
	if !ok || row.State != state.MemberActive {
		return identityRest, nil
	}
	own, next, noted := d.own.pair(), d.own.next(), ""
	if next != nil {
		noted = next.Fingerprint()
	}
	return planIdentity(row, own.Fingerprint(), noted, identityDue(own, view.Cluster().Enabled, d.cfg.Now())), next
}

func (d *Daemon) takeIdentityStep(ctx context.Context, step identityStep, next *trust.KeyPair) error {
	own := d.own.pair()
	switch step {
	case identityRenew:
		pair, err := trust.GenerateAt(d.cfg.Now(), trust.Server, trust.LocalHosts()...)
		if err != nil {
			return err
		}
		if err := d.own.note(pair); err != nil {
			return err
		}
		return d.reach(PointIdentityNoted)
	case identityPropose:
		err := d.proposeIdentity(ctx, own, next)
		if errors.Is(err, api.CertTaken) || errors.Is(err, api.Conflict) {
			d.own.forget()
		}
		if err != nil {
			return err
		}
		return d.reach(PointIdentityProposed)
	case identityAdopt:
		if err := d.own.adopt(next); err != nil {
			return err
		}
		d.peers.Renew()
		return d.reach(PointIdentityAdopted)
	case identityConfirm:
		return d.changeIdentity(ctx, state.MemberCertificate{Fingerprint: own.Fingerprint(), Shown: true})
	case identityDrop:
		d.own.forget()
	}
	return nil
}

// proposeIdentity writes next into this member's row, endorsed by the key of own.
func (d *Daemon) proposeIdentity(ctx context.Context, own, next *trust.KeyPair) error {
	until := next.Cert.NotAfter
	endorsement, err := own.Endorse(next.Cert, d.cfg.Now(), until)
	if err != nil {
		return err
	}
	return d.changeIdentity(ctx, state.MemberCertificate{
		Expect: own.Fingerprint(), Certificate: trust.EncodePEM(next.Cert), Fingerprint: next.Fingerprint(), Endorsement: endorsement, Until: until.UTC(),
	})
}

func (d *Daemon) changeIdentity(ctx context.Context, body state.MemberCertificate) error {
	ctx, cancel := context.WithTimeout(ctx, identityTime)
	defer cancel()
	body.ID = d.current.ID()
	return d.propose(ctx, state.KindMemberCert, nil, body)
}

// updateIdentity makes a standalone server show the pair that an administrator supplies. Members renew their
// certificates by themselves.
func (d *Daemon) updateIdentity(ctx context.Context, certPEM, keyPEM string) error {
	if d.current.Local().Cluster().Enabled {
		return api.Errorf(api.BadRequest, "Server certificate updates aren't supported in clusters").
			WithHint("replace what clients see: incus cluster update-certificate CERT KEY; a member's own certificate is renewed by itself")
	}
	pair, err := trust.CheckPair(certPEM, keyPEM, d.cfg.Now())
	if err != nil {
		return err
	}
	end, err := d.joiner.Begin()
	if err != nil {
		return err
	}
	d.own.renewing.Lock()
	err = d.replaceIdentity(ctx, pair)
	d.own.renewing.Unlock()
	end()
	if err != nil {
		return err
	}
	return d.tendIdentity(ctx)
}

// replaceIdentity saves the supplied pair and writes it into the row. The other steps follow as in any renewal.
func (d *Daemon) replaceIdentity(ctx context.Context, pair *trust.KeyPair) error {
	own := d.own.pair()
	if string(own.CertPEM) == string(pair.CertPEM) {
		return nil
	}
	if trust.Same(own.Cert, pair.Cert) { // only the intermediate certificates differ, and nobody knows the server by those
		return d.own.adopt(pair)
	}
	if err := d.own.note(pair); err != nil {
		return err
	}
	if err := d.proposeIdentity(ctx, own, pair); err != nil {
		if !errors.Is(err, api.OutcomeUnknown) {
			d.own.forget()
		}
		return fmt.Errorf("replace the server's certificate: %w", err)
	}
	return nil
}

// UpdateCertificate is updateIdentity for the REST API.
func (l *lifecycle) UpdateCertificate(ctx context.Context, certPEM, keyPEM string) error {
	return (*Daemon)(l).updateIdentity(ctx, certPEM, keyPEM)
}
