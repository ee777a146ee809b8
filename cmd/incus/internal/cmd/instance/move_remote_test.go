package instance

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
)

func TestCanceledStopOfARemoteMoveSaysWhatIsLeft(t *testing.T) {
	server := clienttest.New(t)
	server.ReplyAsync("PUT /1.0/instances/db/state", api.Operation{ID: "op", StatusCode: api.Cancelled, Err: "context canceled"})
	m := &remoteMove{app: &cli.App{System: &cli.System{}}, source: &api.InstanceFull{}}
	m.RemotePair, m.name = &cli.RemotePair{Source: client.Unix(server.Socket(), client.Options{})}, "db"
	defer m.Source.Close()
	if err := m.stopSource(t.Context()); err == nil || !strings.Contains(err.Error(), "may still be shutting down") {
		t.Errorf("got %v", err)
	}
}

func TestSourceOfARemoteMoveIsKeptIfItHasChanged(t *testing.T) {
	source := func() *api.InstanceFull {
		i := &api.InstanceFull{Snapshots: []api.InstanceSnapshot{{CreatedAt: time.Unix(1, 0)}}}
		i.Config, i.Ephemeral = api.ConfigMap{"user.a": "1"}, true
		return i
	}
	for name, test := range map[string]struct {
		change func(*api.InstanceFull)
		kept   bool
	}{
		"stopped":          {func(i *api.InstanceFull) { i.Config["volatile.last_state.power"], i.Ephemeral = "STOPPED", false }, false},
		"snapshot expired": {func(i *api.InstanceFull) { i.Snapshots = nil }, false},
		"configured":       {func(i *api.InstanceFull) { i.Config["user.a"] = "2" }, true},
		"snapshotted":      {func(i *api.InstanceFull) { i.Snapshots[0].CreatedAt = time.Unix(2, 0) }, true},
		"backed up":        {func(i *api.InstanceFull) { i.Backups = make([]api.InstanceBackup, 1) }, true},
	} {
		now := source()
		if test.change(now); (&remoteMove{source: source()}).wouldLoseChanges(now, source()) != test.kept {
			t.Errorf("%s: want kept to be %t", name, test.kept)
		}
	}
}

func TestSourceOfARemoteMoveIsKeptIfASnapshotHasNotArrived(t *testing.T) {
	with := func(snapshots ...api.InstanceSnapshot) *api.InstanceFull {
		return &api.InstanceFull{Snapshots: snapshots}
	}
	kept, expired := api.InstanceSnapshot{Name: "kept"}, api.InstanceSnapshot{Name: "expired"}
	expired.ExpiresAt = time.Unix(1, 0)
	if got := lostSnapshot(with(expired, kept), with(expired, kept), with()); got != "kept" {
		t.Errorf("an empty copy lacks %q", got)
	}
	if got := lostSnapshot(with(kept), with(kept), with(kept)) + lostSnapshot(with(kept), with(), with()); got != "" {
		t.Errorf("a snapshot that has arrived, or was deleted, counts as lost: %q", got)
	}
}
