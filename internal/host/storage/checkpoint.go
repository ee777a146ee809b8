package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
)

// A checkpoint is the state of a volume at one round of a chain of transfers. The receiver has it as a snapshot that no listing
// shows. The sender has such a snapshot if its pool is atomic, and an index in the state directory if it has sent a file delta.

const (
	checkpointPrefix = "round-"
	maxChain         = 48
)

// A checkpoint is named "ROUND-TOKEN" within its chain. The token is random, so equal names on two hosts mean equal content
// even after a round has been repeated.
type checkpoint string

var checkpointPattern = regexp.MustCompile(`^[1-9][0-9]{0,17}-[A-Z2-7]{10}$`)

func (c checkpoint) valid() bool { return checkpointPattern.MatchString(string(c)) }

func (c checkpoint) round() uint64 {
	number, _, _ := strings.Cut(string(c), "-")
	n, _ := strconv.ParseUint(number, 10, 64)
	return n
}

func (c checkpoint) id(chain string) string { return checkpointPrefix + chain + "-" + string(c) }

func validateChain(chain string) error {
	if len(chain) > maxChain {
		return api.Errorf(api.NameInvalid, "Invalid ID %q", chain)
	}
	return SnapshotVolume(chain).validate()
}

// parseCheckpoints returns the checkpoints among names that have a prefix, by ascending round.
func parseCheckpoints(names []string, prefix string) (found []checkpoint) {
	for _, name := range names {
		if rest, ok := strings.CutPrefix(name, prefix); ok && checkpoint(rest).valid() {
			found = append(found, checkpoint(rest))
		}
	}
	slices.SortFunc(found, func(a, b checkpoint) int { return cmp.Or(cmp.Compare(a.round(), b.round()), cmp.Compare(a, b)) })
	return slices.Compact(found)
}

// listCheckpoints returns the complete checkpoints of a chain in a pool.
func listCheckpoints(ctx context.Context, d VolumeDriver, p Pool, chain string) ([]checkpoint, error) {
	if chain == "" {
		return nil, nil
	}
	names, err := d.ListVolumes(ctx, p, snapshotsDir)
	return parseCheckpoints(names, checkpoint("").id(chain)), err
}

// indexDir has the indexes of checkpoints. They are a cache: the receiver computes one that is missing.
const indexDir = "transfers"

func (m *Manager) indexPath(p Pool, chain string, c checkpoint) string {
	return filepath.Join(m.cfg.Dir, indexDir, p.Name+"_"+c.id(chain))
}

func (m *Manager) listIndexes(p Pool, chain string) ([]checkpoint, error) {
	names, err := listDirectories(m.cfg.Dir, indexDir)
	return parseCheckpoints(withoutStaging(names), filepath.Base(m.indexPath(p, chain, ""))), err
}

func withoutStaging(names []string) []string {
	return collect.Map(names, func(name string) string { return strings.TrimSuffix(name, stagingSuffix) })
}

// newIndex returns an empty file without a name.
func (h host) newIndex() (*os.File, error) {
	dir := filepath.Join(h.dir, indexDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(dir, ".index")
	if err != nil {
		return nil, err
	}
	return file, os.Remove(file.Name())
}

// saveIndex stores the index of a checkpoint completely or not at all.
func saveIndex(path string, index io.Reader) error {
	file, err := os.OpenFile(path+stagingSuffix, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, index)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return durable.Rename(file.Name(), path)
}

// DeleteCheckpoints deletes the checkpoints of a chain and their remains, except those of the round keep, which may be 0.
// It is idempotent. Unless keep is 0, it spares the checkpoints of a Retention, and a scrub may finish reading its checkpoint. No
// other round of the chain may be in progress.
func (m *Manager) DeleteCheckpoints(ctx context.Context, p Pool, chain string, keep uint64) error {
	if err := validateChain(chain); err != nil {
		return err
	}
	if keep == 0 {
		m.chains.forget(p, chain)
		if err := m.usePool(ctx, p, func(d driver) error { return m.deleteChain(ctx, d, p, chain) }); err != nil {
			return err
		}
		m.removeRoundMarkInPool(ctx, p, chain)
		return nil
	}
	return m.usePool(ctx, p, func(d driver) error {
		return m.deleteCheckpoints(ctx, d, p, chain, func(c checkpoint) bool {
			if c.round() == keep || m.chains.isRetained(p, chain, c) {
				return false
			}
			leftToScrub := m.background.supersede(volumeLockKey(p, SnapshotVolume(c.id(chain))))
			return !leftToScrub
		})
	})
}

// deleteChain deletes a whole chain durably, because nothing looks for its remains afterwards. It also syncs if it finds nothing:
// an earlier attempt may have ended before its syncs. A failed sync of the pool is then only logged, so checkpoints can return
// to a failing pool and occupy space.
func (m *Manager) deleteChain(ctx context.Context, d driver, p Pool, chain string) error {
	if err := removeFile(m.localRoundMarkPath(p, chain)); err != nil {
		return err
	}
	poolChanged, err := m.removeUnsynced(ctx, d, p, chain, func(checkpoint) bool { return true })
	if err != nil {
		return err
	}
	if err := syncExisting(filepath.Join(m.cfg.Dir, indexDir)); err != nil {
		return err
	}
	err = d.Sync(ctx, p)
	if err != nil && !poolChanged { // an unfinished cleanup would block the move that rescues a volume from a failed pool
		m.cfg.Log.Warn("cannot sync the storage pool after a transfer", "pool", p.Name, "err", err)
		return nil
	}
	return err
}

// deleteCheckpoints deletes a part of a chain. An index that a power cut brings back is deleted with the chain at the latest.
func (m *Manager) deleteCheckpoints(ctx context.Context, d driver, p Pool, chain string, selected func(checkpoint) bool) error {
	poolChanged, err := m.removeUnsynced(ctx, d, p, chain, selected)
	if err != nil || !poolChanged {
		return err
	}
	return d.Sync(ctx, p)
}

// removeUnsynced removes the indexes and snapshots of the selected checkpoints.
func (m *Manager) removeUnsynced(ctx context.Context, d driver, p Pool, chain string, selected func(checkpoint) bool) (poolChanged bool, err error) {
	indexes, err := m.listIndexes(p, chain)
	if err != nil {
		return false, err
	}
	for _, c := range indexes {
		if selected(c) {
			path := m.indexPath(p, chain, c)
			if err := cmp.Or(removeFile(path), removeFile(path+stagingSuffix)); err != nil {
				return false, err
			}
		}
	}
	names, err := d.ListVolumes(ctx, p, snapshotsDir)
	if err != nil {
		return false, err
	}
	for _, c := range parseCheckpoints(withoutStaging(names), checkpoint("").id(chain)) {
		if selected(c) {
			v := SnapshotVolume(c.id(chain))
			unlock := m.volumes.Lock(volumeLockKey(p, v))
			err := m.deleteVolume(ctx, d, p, v)
			unlock()
			if err != nil {
				return false, err
			}
			poolChanged = true
		}
	}
	return poolChanged, nil
}

// ActivateCheckpoint creates a writable volume from a received checkpoint without copying data, with the guarantees of
// CreateVolume. A pool with AtomicSnapshots keeps the checkpoint as the base for a transfer in the other direction. The others
// rename it and delete the rest of its chain, unless v is to replace a custom volume, which takes a copy.
func (m *Manager) ActivateCheckpoint(ctx context.Context, p Pool, chain string, round uint64, v Volume) error {
	if err := validateChain(chain); err != nil {
		return err
	}
	return m.withVolume(ctx, p, v, func(d driver) error {
		if _, found, err := d.FindVolume(ctx, p, v); err != nil || found && v.Kind != KindCustom {
			return syncAfter(ctx, d, p, err)
		}
		all, err := listCheckpoints(ctx, d, p, chain)
		if err != nil {
			return err
		}
		n := slices.IndexFunc(all, func(c checkpoint) bool { return c.round() == round })
		if n < 0 {
			return api.Errorf(api.NotFound, "The storage pool %q lacks round %d of the transfer %s", p.Name, round, chain).
				WithHint("transfer the volume again")
		}
		from := v.Snapshot(all[n].id(chain))
		if m.AtomicSnapshots(p) || v.Replace {
			return m.create(ctx, d, p, v, func(staging Volume) error { return cloneVolume(ctx, d, p, from, staging) })
		}
		if err := checkCreatable(ctx, d, p, v); err != nil {
			return err
		}
		if err := m.consumeCheckpoint(ctx, d, p, chain, all[n], v); err != nil || !v.isBlock() {
			return syncAfter(ctx, d, p, err)
		}
		return syncAfter(ctx, d, p, checkReceived(ctx, d, p, v, v.Kind))
	})
}

// checkCreatable reports why a volume cannot be created, before any data are transferred.
func checkCreatable(ctx context.Context, d driver, p Pool, v Volume) error {
	if err := checkEnforceable(d, p, v); err != nil || v.Kind != KindCustom || v.Replace {
		return err
	}
	return d.CheckVolume(ctx, p, v)
}

// consumeCheckpoint renames a checkpoint to a volume that will be modified. It first deletes the rest of the chain, which may
// share files with it.
func (m *Manager) consumeCheckpoint(ctx context.Context, d driver, p Pool, chain string, c checkpoint, to Volume) error {
	if err := m.deleteCheckpoints(ctx, d, p, chain, func(other checkpoint) bool { return other != c }); err != nil {
		return err
	}
	if err := d.RenameVolume(ctx, p, to.Snapshot(c.id(chain)), to); err != nil {
		return fmt.Errorf("rename the checkpoint: %w", err)
	}
	return nil
}
