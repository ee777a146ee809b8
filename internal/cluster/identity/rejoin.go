package identity

import (
	"context"

	"incusd/internal/trust"
)

// A member that rejoins its cluster needs a new key, because the row that it replaces has its present one. Until the join has
// succeeded, that row is still its only way back, so the former key pair is kept, and returns after a failure or a crash.

// installForRejoin replaces the key pair of a member, which cannot record that in the database that it is leaving.
func (r *Renewer) installForRejoin(ctx context.Context) error {
	current := r.keys.Server()
	if !current.Generated() {
		if err := current.Save(r.keys.files(suppliedPair)); err != nil {
			return err
		}
		file, _ := r.keys.files(suppliedPair)
		r.env.Log.Warn("the rejoin replaces the supplied server certificate; keeping a copy", "file", file)
	}
	next := r.keys.loadOptional(rejoinPair)                         // the token may still be bound to the key of an earlier attempt
	if next == nil || next.Fingerprint() == current.Fingerprint() { // the cluster has refused that one too
		var err error
		if next, err = r.keys.Generate(); err != nil {
			return err
		}
		if err := next.Save(r.keys.files(rejoinPair)); err != nil {
			return err
		}
	}
	if !r.keys.Rejoining() { // otherwise current is already the key of an attempt
		if err := current.Save(r.keys.files(formerPair)); err != nil {
			return err
		}
	}
	return r.runStep(ctx, stepInstall, next)
}

// HasTriedRejoin reports whether a failed rejoin has left its key pair, which Regenerate installs again.
func (k *Keys) HasTriedRejoin() bool { return k.loadOptional(rejoinPair) != nil }

// Rejoining reports whether SettleRejoin has anything to do.
func (k *Keys) Rejoining() bool { return k.loadOptional(formerPair) != nil }

// SettleRejoin reinstalls the former key pair if the database in use still knows this member by it, and otherwise deletes it.
// The caller must have blocked joins.
func (r *Renewer) SettleRejoin(ctx context.Context) error {
	defer r.renewing.Lock("")()
	former := r.keys.loadOptional(formerPair)
	if former == nil {
		return nil
	}
	if r.isKnownBy(former) {
		if err := r.runStep(ctx, stepInstall, former); err != nil {
			return err
		}
	} else {
		r.keys.removeNext()
		r.keys.remove(rejoinPair)
	}
	r.keys.remove(formerPair)
	return nil
}

// isKnownBy reports whether this member's row accepts a key pair.
func (r *Renewer) isKnownBy(pair *trust.KeyPair) bool {
	row, ok := r.env.Store.Local().Member(r.env.Store.ID())
	return ok && (row.Fingerprint == pair.Fingerprint() || row.Former == pair.Fingerprint())
}
