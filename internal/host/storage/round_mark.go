package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"time"

	"incusd/internal/base/durable"
)

// A roundMark records the latest round that a sender has sent in a chain. It is stored among the records of the pool, and then in the
// state directory. So the pool has the older mark only if it has returned to an earlier state. The checkpoints cannot show that,
// because not every pool keeps them on the sender.
type roundMark struct {
	Round uint64
	// Order grows with each mark. It follows the clock, because the rounds of a chain that was deleted begin at 1 again.
	Order int64
}

func roundMarkName(chain string) string { return "sent-" + chain }

func (m *Manager) localRoundMarkPath(p Pool, chain string) string {
	return filepath.Join(m.cfg.Dir, indexDir, p.Name+"_"+roundMarkName(chain))
}

// readRoundMark returns the zero value for a file that is missing, or that a crash has left empty.
func readRoundMark(path string) (mark roundMark, err error) {
	data, err := os.ReadFile(path)
	if len(data) > 0 {
		_, err = binary.Decode(data, binary.LittleEndian, &mark)
	}
	return mark, durable.IgnoreMissing(err)
}

// write overwrites the file in place, which is atomic within a sector, and needs no free space on a full pool.
func (mark roundMark) write(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	err = binary.Write(file, binary.LittleEndian, mark)
	return errors.Join(err, file.Sync(), file.Close(), durable.Sync(filepath.Dir(path)))
}

// MarkRound records that the receiver of a chain has a round, so that IsRolledBack recognizes every earlier state of the pool. It writes
// nothing if that round is marked already.
func (m *Manager) MarkRound(ctx context.Context, p Pool, chain string, round uint64) error {
	last, _ := readRoundMark(m.localRoundMarkPath(p, chain)) // an unreadable mark is replaced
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
	local, _ := readRoundMark(m.localRoundMarkPath(p, chain))
	if local.Order == 0 {
		return false, nil
	}
	var inPool roundMark
	err := m.withRecords(ctx, p, false, func(_ driver, dir string) error {
		var err error
		if inPool, err = readRoundMark(filepath.Join(dir, roundMarkName(chain))); err != nil {
			inPool = local // a failing disk is no evidence, and must not block the move that rescues its volumes
		}
		return nil
	})
	return err == nil && inPool.Order < local.Order, err
}

// ForgetRound makes IsRolledBack false until the next MarkRound of a chain. It does not write to the pool.
func (m *Manager) ForgetRound(p Pool, chain string) error {
	if err := removeFile(m.localRoundMarkPath(p, chain)); err != nil {
		return err
	}
	return syncExisting(filepath.Join(m.cfg.Dir, indexDir))
}

// removeRoundMarkInPool follows the durable removal of the other mark. One that remains on a failing pool has no effect.
func (m *Manager) removeRoundMarkInPool(ctx context.Context, p Pool, chain string) {
	_ = m.withRecords(ctx, p, false, func(_ driver, dir string) error { return removeFile(filepath.Join(dir, roundMarkName(chain))) })
}
