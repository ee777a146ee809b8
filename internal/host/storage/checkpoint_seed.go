package storage

import (
	"context"
	"crypto/rand"
	"fmt"
)

// HasVolume reports whether a complete volume exists.
func (m *Manager) HasVolume(ctx context.Context, p Pool, v Volume) (found bool, err error) {
	err = m.withVolume(ctx, p, v, func(d driver) error {
		_, found, err = d.FindVolume(ctx, p, v)
		return err
	})
	return found, err
}

// SeedChain makes an idle volume the base of the next round that this pool receives in a chain, so that a transfer whose
// direction has reversed stays incremental. The volume is renamed if consume is set, and otherwise copied. SeedChain does nothing
// if the volume is missing or the chain has a checkpoint, which it has on the former sender if that has AtomicSnapshots.
func (m *Manager) SeedChain(ctx context.Context, p Pool, chain string, v Volume, consume bool) error {
	if err := validateChain(chain); err != nil {
		return err
	}
	seed := v.Snapshot(checkpoint(fmt.Sprintf("1-%.10s", rand.Text())).id(chain))
	return m.withVolumes(ctx, p, v, seed, m.volumes.Lock, func(d driver) error {
		existing, err := listCheckpoints(ctx, d, p, chain)
		if err != nil || len(existing) > 0 {
			return err
		}
		switch _, found, err := d.FindVolume(ctx, p, v); {
		case err != nil || !found:
			return err
		case consume && !m.AtomicSnapshots(p):
			return syncAfter(ctx, d, p, d.RenameVolume(ctx, p, v, seed))
		}
		return m.create(ctx, d, p, seed, func(staging Volume) error { return cloneVolume(ctx, d, p, v, staging) })
	})
}

// seedFromChain makes the latest checkpoint of SeedChain the Seed of a target, unless its own chain has a better base.
func (r *receiver) seedFromChain(ctx context.Context, t *incoming) error {
	if len(t.offer.Checkpoints) > 0 {
		r.chains.release(r.Retention, t.Pool, t.SeedChain)
		return nil
	}
	all, err := listCheckpoints(ctx, t.driver, t.Pool, t.SeedChain)
	if len(all) > 0 {
		seed := all[len(all)-1]
		r.chains.retain(r.Retention, t.Pool, t.SeedChain, seed)
		t.Seed = new(t.Volume.Snapshot(seed.id(t.SeedChain)))
	}
	return err
}
