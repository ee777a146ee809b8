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
