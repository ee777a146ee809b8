package entities

import (
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func TestKeysWaitForTheMembersThatWouldIgnoreThem(t *testing.T) {
	for version, want := range map[int]error{3: api.UpgradeUnfinished, 4: nil} {
		w := &tables{t: t, s: state.New()}
		w.must(state.KindClusterInit, state.ClusterInit{ClusterID: "c", Member: state.Member{ID: "id1", Certificate: "c", Fingerprint: "f", CommandVersion: version}})
		view := &raftstore.View{View: w.s.View()}
		if _, err := networkConfig(view, "bridge", "br0", map[string]string{"ipv6.ra": "false"}, nil); !errors.Is(err, want) {
			t.Errorf("version %d, network: %v", version, err)
		}
		if _, err := poolConfig(view, "btrfs", nil, map[string]string{"volume.btrfs.compression": "zstd"}); !errors.Is(err, want) {
			t.Errorf("version %d, pool: %v", version, err)
		}
	}
}
