package catalog

import (
	"context"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// maxConfirmations bounds the snapshots in one command.
const maxConfirmations = 1000

// confirmExpiries reports the expiry dates that a pool has recorded for its snapshots with an unconfirmed one. The records are
// newer than the rows of a restored state, so the writer leaves them alone until then.
func (w *writer) confirmExpiries(ctx context.Context, p *poolRecords) error {
	for ids := range slices.Chunk(p.unconfirmed, maxConfirmations) {
		records, err := w.cfg.Storage.ReadRecords(ctx, p.pool, collect.Map(ids, snapshotKey))
		if err != nil {
			return err
		}
		var body state.SnapshotConfirm
		for _, id := range ids {
			recorded := state.RecordedExpiry{ID: id}
			if r, err := decodeRecord(snapshotKey(id), records[snapshotKey(id)]); err == nil {
				recorded.ExpiresAt = r.Snapshot.ExpiresAt
			}
			body.Recorded = append(body.Recorded, recorded)
		}
		if err := w.cfg.Propose(ctx, state.KindSnapshotConfirm, body, nil); err != nil {
			return err
		}
	}
	return nil
}
