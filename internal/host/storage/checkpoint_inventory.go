package storage

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// Chain returns the chain of a checkpoint, and "" for any other volume.
func (v Volume) Chain() string {
	chain, _ := splitCheckpointID(v.ID)
	if v.Kind != KindSnapshot {
		return ""
	}
	return chain
}

// splitCheckpointID is the reverse of checkpoint.id. chain is empty for any other name.
func splitCheckpointID(id string) (chain string, c checkpoint) {
	rest, ok := strings.CutPrefix(id, checkpointPrefix)
	at := strings.LastIndex(rest[:max(0, strings.LastIndex(rest, "-"))], "-")
	if !ok || at < 0 || !checkpoint(rest[at+1:]).valid() {
		return "", ""
	}
	return rest[:at], checkpoint(rest[at+1:])
}

// LatestCheckpoints lists the latest complete checkpoint of each chain in a pool whose name has a prefix, ordered by chain.
func (m *Manager) LatestCheckpoints(ctx context.Context, p Pool, prefix string) (all []Volume, err error) {
	latest := map[string]checkpoint{}
	err = m.usePool(ctx, p, func(d driver) error {
		names, err := d.ListVolumes(ctx, p, snapshotsDir)
		for _, name := range names {
			if chain, c := splitCheckpointID(name); strings.HasPrefix(chain, prefix) && c.round() > latest[chain].round() {
				latest[chain] = c
			}
		}
		return err
	})
	for _, chain := range slices.Sorted(maps.Keys(latest)) {
		all = append(all, SnapshotVolume(latest[chain].id(chain)))
	}
	return all, err
}

// A Chain describes the checkpoints of a chain on this host.
type Chain struct {
	// Latest is the ID of the latest snapshot among them; "" if the pool has none.
	Latest string
	// Known has the IDs of all, including those of which a sender has only the index. Round is their highest number.
	Known []string
	Round uint64
}

// ReadChain lists the checkpoints of a chain.
func (m *Manager) ReadChain(ctx context.Context, p Pool, chain string) (found Chain, err error) {
	err = m.usePool(ctx, p, func(d driver) error {
		snapshots, err := listCheckpoints(ctx, d, p, chain)
		if err != nil {
			return err
		}
		if len(snapshots) > 0 {
			found.Latest = snapshots[len(snapshots)-1].id(chain)
		}
		indexes, err := m.listIndexes(p, chain)
		for _, c := range slices.Concat(snapshots, indexes) {
			found.Known = append(found.Known, c.id(chain))
			found.Round = max(found.Round, c.round())
		}
		return err
	})
	return found, err
}
