package raftstore

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"incusd/internal/state"
)

func TestAncestriesAreComparedByTheirRecoveries(t *testing.T) {
	// ancestry returns the ancestry that began with the recoveries of those IDs, one after the other.
	ancestry := func(ids ...string) Ancestry {
		l := Ancestry{Incarnation: 1}
		for _, id := range ids {
			if l.Recovery != "" {
				l.Before = append([]string{l.Recovery}, l.Before...)
			}
			l.Incarnation, l.Recovery = l.Incarnation+1, id
		}
		return l
	}
	root := ancestry()
	many := ancestry("a", "b", "c", "d")
	many.Before = many.Before[:2] // it remembers b and c
	tests := []struct {
		name       string
		own, other Ancestry
		want       relation
		heeded     bool // a removal announced by other is valid for own
	}{
		{"the first incarnation", root, root, ancestrySame, true},
		{"the same recovery", ancestry("r"), ancestry("r"), ancestrySame, true},
		{"an empty replica asks", ancestry("r"), Ancestry{}, ancestrySame, false},
		{"an empty replica is asked", Ancestry{}, ancestry("r"), ancestrySame, true},
		{"one from before the recovery", ancestry("r"), root, ancestryOlder, false},
		{"one from after it", root, ancestry("r"), ancestryNewer, true},
		{"one from before the second recovery", ancestry("r", "s"), ancestry("r"), ancestryOlder, false},
		{"one from after the second", ancestry("r"), ancestry("r", "s"), ancestryNewer, true},
		{"one from after the third", ancestry("r"), ancestry("r", "s", "t"), ancestryNewer, true},
		{"two recoveries of one incarnation", ancestry("r"), ancestry("q"), ancestryDiverged, false},
		{"a higher number of another descent", ancestry("r"), ancestry("q", "s"), ancestryDiverged, false},
		{"a lower number of another descent", ancestry("q", "s"), ancestry("r"), ancestryDiverged, false},
		{"the same recovery is only the last but one", ancestry("r"), ancestry("q", "r", "s"), ancestryDiverged, false},
		{"only a number", ancestry("r"), Ancestry{Incarnation: 999}, ancestryDiverged, false},
		{"only a number, of one that was never recovered", root, Ancestry{Incarnation: 999}, ancestryNewer, true},
		{"one that does not say what was before", ancestry("r"), Ancestry{Incarnation: 3, Recovery: "s"}, ancestryDiverged, false},
		{"only a number, and lower", ancestry("r", "s"), Ancestry{Incarnation: 2}, ancestryDiverged, false},
		{"as far back as is remembered", ancestry("a", "b"), many, ancestryNewer, true},
		{"further back than is remembered", ancestry("a"), many, ancestryDiverged, false},
		{"the root is before all that is remembered", root, many, ancestryNewer, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := tt.own.relationOf(tt.other); got != tt.want {
				t.Errorf("got %d, want %d", got, tt.want)
			}
			back := map[relation]relation{ancestrySame: ancestrySame, ancestryOlder: ancestryNewer, ancestryNewer: ancestryOlder, ancestryDiverged: ancestryDiverged}
			if got := tt.other.relationOf(tt.own); got != back[tt.want] {
				t.Errorf("the other way round: got %d, want %d", got, back[tt.want])
			}
			if got := tt.own.acceptsRemovalFrom(tt.other); got != tt.heeded {
				t.Errorf("heeded: %v", got)
			}
		})
	}
}

// The ancestry fits into an opening message, however often the cluster was recovered.
func TestALongAncestryFitsIntoAnOpeningMessage(t *testing.T) {
	tables := state.New()
	apply := func(index uint64, kind string, body any) {
		entry, err := state.EncodeEntry([]state.Command{newCommand(t, kind, body)})
		if err != nil {
			t.Fatal(err)
		}
		if results, _, err := tables.Apply(index, 1, entry); err != nil || results[0].Err != nil {
			t.Fatal(err, results)
		}
	}
	m := state.Member{ID: "id1", Name: "none", Certificate: "c", Fingerprint: "f", CommandVersion: state.CommandVersion}
	apply(1, state.KindClusterInit, state.ClusterInit{ClusterID: "c1", Member: m})
	apply(2, state.KindClusterEnable, state.ClusterEnable{MemberID: "id1", Name: "m1", Address: "m1:8443", Certificate: "c", Key: "k"})
	var before Ancestry
	for i := range uint64(3 * state.MaxRecoveries) {
		before = AncestryOf(tables.View())
		apply(3+i, state.KindClusterRecover, state.ClusterRecover{ID: uuid.NewString(), MemberID: "id1", Incarnation: before.Incarnation + 1})
	}
	l := AncestryOf(tables.View())
	if len(l.Before) != state.MaxRecoveries-1 || l.relationOf(before) != ancestryOlder || before.relationOf(l) != ancestryNewer {
		t.Fatalf("ancestry %+v, before the last recovery %+v", l, before)
	}
	h := hello{Cluster: uuid.NewString(), From: uuid.NewString(), To: uuid.NewString(), Purpose: purposeAdopt, Ancestry: l}
	w := welcome{Ancestry: l, Error: refuseSplitBrain(l, tables.View(), l), Removed: &state.Removed{ID: uuid.NewString(), Name: fmt.Sprintf("%063d", 1), Fingerprint: fmt.Sprintf("%064d", 1), Former: fmt.Sprintf("%064d", 2)}}
	for _, v := range []any{h, w} {
		data, err := json.Marshal(v)
		if err != nil || len(data) >= maxHello/2 {
			t.Errorf("%d bytes, %v", len(data), err)
		}
	}
}

func newCommand(t *testing.T, kind string, body any) state.Command {
	t.Helper()
	cmd, err := state.NewCommand(kind, uuid.NewString(), time.Now(), nil, body)
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}
