package entities

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func envOf(store controller.Store) controller.Env {
	return controller.Env{Store: store, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
}

// lagging is the store of a member that has not applied all that the leader has.
type lagging struct {
	controller.Store
	leader *tables
	stale  *raftstore.View // what the member has applied; Read brings it up to date
}

func (l *lagging) ID() string                                                   { return "id1" }
func (l *lagging) Propose(context.Context, state.Command) (state.Result, error) { panic("unused") }
func (l *lagging) Local() *raftstore.View                                       { return l.stale }
func (l *lagging) Read(context.Context) (*raftstore.View, error) {
	l.stale = l.leader.view()
	return l.stale, nil
}

func TestPartShowsWhatWasWrittenForItAndTheDefaultsOfVolumes(t *testing.T) {
	row := &state.Entity{Kind: state.EntityPool, Type: "dir", Description: "Disks", Config: map[string]string{"user.a": "1", "user.b": "2", "volume.size": "1GiB"}}
	row.Hidden = hiddenKeys(row, "id1", "", map[string]string{"user.b": "2"})
	one, two := &state.Member{ID: "id1"}, &state.Member{ID: "id2"}
	for _, want := range []struct {
		member      *state.Member
		description string
		keys        int
	}{{one, "", 2}, {two, "Disks", 3}, {nil, "Disks", 3}} {
		description, config := Renderer{members: []*state.Member{one, two}}.settings(row, want.member)
		if description != want.description || len(config) != want.keys || config["volume.size"] == "" {
			t.Errorf("%v: %q, %v", want.member, description, config)
		}
	}
	if missing := hiddenKeys(row, "id1", "Disks", row.Config); missing != nil {
		t.Errorf("nothing is missing, and not shown are %v", missing)
	}
}
