package storage

import (
	"context"
	"os"
	"path/filepath"

	"incusd/internal/durable"
)

// A sender counts the rounds of a chain in two files: one among the records of the pool, and one in the state directory. It writes
// the pool's file first, so that one has the lower count only if the pool has returned to an earlier state. The checkpoints cannot
// show that, because not every pool keeps them on the sender.

func roundCountName(chain string) string { return "rounds-" + chain }

func (m *Manager) localRoundCountPath(p Pool, chain string) string {
	return filepath.Join(m.cfg.Dir, indexDir, p.Name+"_"+roundCountName(chain))
}

// readRoundCount returns 0 for a missing file.
func readRoundCount(path string) (count uint64, err error) {
	err = durable.ReadJSON(path, &count)
	return count, durable.IgnoreMissing(err)
}

// CountRound records that the receiver of a chain has the current state of its volume. IsRolledBack then recognizes every earlier
// state of the pool.
func (m *Manager) CountRound(ctx context.Context, p Pool, chain string) error {
	if err := validateChain(chain); err != nil {
		return err
	}
	return m.withRecords(ctx, p, true, func(_ driver, dir string) error {
		local := m.localRoundCountPath(p, chain)
		count, _ := readRoundCount(local) // a damaged file is replaced
		if err := durable.WriteJSON(filepath.Join(dir, roundCountName(chain)), count+1); err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Dir(local), 0o700); err != nil {
			return err
		}
		return durable.WriteJSON(local, count+1)
	})
}

// IsRolledBack reports whether a pool, but not the state directory, is in a state from before the latest CountRound of a chain. An
// unreadable count in the pool is taken for that too.
func (m *Manager) IsRolledBack(ctx context.Context, p Pool, chain string) (bool, error) {
	local, err := readRoundCount(m.localRoundCountPath(p, chain))
	if err != nil || local == 0 { // there is nothing to compare with
		return false, nil
	}
	var inPool uint64
	err = m.withRecords(ctx, p, false, func(_ driver, dir string) error {
		inPool, _ = readRoundCount(filepath.Join(dir, roundCountName(chain)))
		return nil
	})
	return err == nil && inPool < local, err
}

// deleteRoundCountInPool follows the durable deletion of the other file. A count that remains on a failing pool has no effect.
func (m *Manager) deleteRoundCountInPool(ctx context.Context, p Pool, chain string) {
	_ = m.withRecords(ctx, p, false, func(_ driver, dir string) error { return removeFile(filepath.Join(dir, roundCountName(chain))) })
}
