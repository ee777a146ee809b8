package snapshots

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A fakePool has the IDs of the snapshots that have data.
type fakePool struct{ ids []string }

func (p *fakePool) Snapshots(context.Context, storage.Pool) ([]string, error) { return p.ids, nil }

func (p *fakePool) DeleteSnapshots(_ context.Context, _ storage.Pool, ids []string) error {
	p.ids = slices.DeleteFunc(p.ids, func(id string) bool { return slices.Contains(ids, id) })
	return nil
}

func TestSweepExpiresAndSettlesOnlySnapshotsThatNoRequestUses(t *testing.T) {
	const creating, created, deleting, gone = state.SnapshotCreating, state.SnapshotCreated, state.SnapshotDeleting, state.SnapshotPhase("gone")
	for _, test := range []struct {
		name, owner         string
		phase, want         state.SnapshotPhase
		expiresIn           time.Duration
		lacksData, isPinned bool
	}{
		{name: "no expiry", phase: created, want: created},
		{name: "not expired", phase: created, expiresIn: time.Hour, want: created},
		{name: "expired", phase: created, expiresIn: -time.Hour, want: gone},
		{name: "expired while it is read", phase: created, expiresIn: -time.Hour, isPinned: true, want: deleting},
		{name: "expired on another member", phase: created, expiresIn: -time.Hour, owner: "id-2", want: created},
		{name: "interrupted after its data was written", phase: creating, want: created},
		{name: "interrupted before", phase: creating, lacksData: true, want: gone},
		{name: "being written", phase: creating, lacksData: true, isPinned: true, want: creating},
		{name: "interrupted deletion", phase: deleting, want: gone},
		{name: "deleted while it is read", phase: deleting, isPinned: true, want: deleting},
	} {
		rows, _ := controllertest.Cluster()
		web := rows.AddInstance("web", controllertest.Member)
		if test.owner != "" {
			web.MemberID = test.owner
		}
		snap := &state.Snapshot{ID: "one", Parent: web.ID, Project: web.Project, Pool: "local", Name: "one", Phase: test.phase}
		snap.Instance = new(state.InstanceSnapshot)
		if test.expiresIn != 0 {
			snap.ExpiresAt = time.Now().Add(test.expiresIn)
		}
		rows.Add("snapshot", snap)
		pool := new(fakePool)
		if !test.lacksData {
			pool.ids = []string{snap.ID}
		}
		s := New(Config{
			Env:     controller.Env{Store: rows.Store(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)},
			Volumes: pool, Pool: func(string) (storage.Pool, error) { return storage.Pool{}, nil },
		})
		if test.isPinned {
			t.Cleanup(s.Pin(web.ID))
		}
		failures := s.sweep(t.Context(), s.cfg.Store.Local().View, nil)
		got := gone
		if row, ok := s.cfg.Store.Local().Snapshot(snap.ID); ok {
			got = row.Phase
		}
		hasData, wantData := len(pool.ids) > 0, !test.lacksData && test.want != gone
		if got != test.want || hasData != wantData || len(failures) > 0 {
			t.Errorf("%s: it is %s, want %s; has data: %t; failures: %v", test.name, got, test.want, hasData, failures)
		}
	}
}
