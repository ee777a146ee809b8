package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"incusd/internal/durable"
)

// A roundMark records the latest round that a sender has sent in a chain. It is stored among the records of the pool, and then in the
// state directory. So the pool has the older mark only if it has returned to an earlier state. The checkpoints cannot show that,
// because not every pool keeps them on the sender.
type roundMark struct {
	Round uint64 `json:"round"`
	// Order grows with each mark. It follows the clock, because the rounds of a chain that was deleted begin at 1 again.
	Order int64 `json:"order"`
}

func roundMarkName(chain string) string { return "sent-" + chain }

func (m *Manager) localRoundMarkPath(p Pool, chain string) string {
	return filepath.Join(m.cfg.Dir, indexDir, p.Name+"_"+roundMarkName(chain))
}

// localRoundMark returns the zero value if the mark is missing or unreadable.
func (m *Manager) localRoundMark(p Pool, chain string) (mark roundMark) {
	_ = durable.ReadJSON(m.localRoundMarkPath(p, chain), &mark)
	return mark
}

// write uses a fixed name for the staged file, so that crashes do not accumulate them.
func (mark roundMark) write(path string) error {
	data, _ := json.Marshal(mark) // it has only numbers
	if err := durable.Stage(path+stagingSuffix, data, 0o600); err != nil {
		return err
	}
	return durable.Rename(path+stagingSuffix, path)
}

func removeRoundMark(path string) error {
	return cmp.Or(removeFile(path), removeFile(path+stagingSuffix))
}

// MarkRound records that the receiver of a chain has a round, so that IsRolledBack recognizes every earlier state of the pool. It writes
// nothing if that round is marked already.
func (m *Manager) MarkRound(ctx context.Context, p Pool, chain string, round uint64) error {
	last := m.localRoundMark(p, chain)
	if err := validateChain(chain); err != nil || last.Round == round {
		return err
	}
	mark := roundMark{Round: round, Order: max(last.Order+1, time.Now().UnixNano())}
	return m.withRecords(ctx, p, true, func(_ driver, dir string) error {
		if err := mark.write(filepath.Join(dir, roundMarkName(chain))); err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Join(m.cfg.Dir, indexDir), 0o700); err != nil {
			return err
		}
		return mark.write(m.localRoundMarkPath(p, chain))
	})
}

// IsRolledBack reports whether a pool, but not the state directory, is in a state from before the latest MarkRound of a chain.
func (m *Manager) IsRolledBack(ctx context.Context, p Pool, chain string) (bool, error) {
	local := m.localRoundMark(p, chain)
	if local.Order == 0 {
		return false, nil
	}
	var inPool roundMark
	err := m.withRecords(ctx, p, false, func(_ driver, dir string) error {
		if err := durable.ReadJSON(filepath.Join(dir, roundMarkName(chain)), &inPool); err != nil && !errors.Is(err, fs.ErrNotExist) {
			inPool = local // a failing disk is no evidence, and must not block the move that rescues its volumes
		}
		return nil
	})
	return err == nil && inPool.Order < local.Order, err
}

// ForgetRound makes IsRolledBack false until the next MarkRound of a chain. It does not write to the pool.
func (m *Manager) ForgetRound(p Pool, chain string) error {
	if err := removeRoundMark(m.localRoundMarkPath(p, chain)); err != nil {
		return err
	}
	return syncExisting(filepath.Join(m.cfg.Dir, indexDir))
}

// removeRoundMarkInPool follows the durable removal of the other mark. One that remains on a failing pool has no effect.
func (m *Manager) removeRoundMarkInPool(ctx context.Context, p Pool, chain string) {
	_ = m.withRecords(ctx, p, false, func(_ driver, dir string) error { return removeRoundMark(filepath.Join(dir, roundMarkName(chain))) })
}
