package catalog

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

func TestNewestScheduledSnapshotDoesNotExpireAfterARecovery(t *testing.T) {
	then := time.Now().Add(-24 * time.Hour)
	for name, scheduled := range map[string]state.Snapshot{"run": {Run: then}, "startup": {Startup: true}, "part": {ScheduledPart: true}} {
		t.Run(name, func(t *testing.T) {
			tables, apply := oneMember(t)
			apply(state.KindEntityRecover, state.EntityRecover{ID: "p1", Kind: state.EntityPool, Name: "local", Type: "dir", MemberID: "m1", Mark: "m1"})
			apply(state.KindEntityRecover, state.EntityRecover{
				ID: "v1", Kind: state.EntityVolume, Project: "default", Pool: "local", Name: "data", Type: api.VolumeFilesystem, MemberID: "m1",
			})
			p := &planner{view: tables.View()}
			var rows []state.Snapshot
			for n, id := range []string{"older", "newest"} {
				s := scheduled
				s.ID, s.Name, s.Parent = id, id, "v1"
				s.CreatedAt, s.ExpiresAt = then.Add(time.Duration(n)*time.Minute), then.Add(time.Hour)
				rows = append(rows, p.snapshotRow(&unknownVolume{volume: storage.SnapshotVolume(id), record: recordOfSnapshot(&s)}))
			}
			parent, _ := tables.View().Subject("v1")
			for _, body := range state.SnapshotBatches(state.SnapshotAdd{Parent: "v1", Generation: parent.Generation, Recovered: true}, rows) {
				apply(state.KindSnapshotAdd, body)
			}
			if expired := tables.View().ExpiredSnapshots(time.Now()); len(expired) != 1 || expired[0].Name != "older" {
				t.Errorf("%d snapshots expire, want only the older one", len(expired))
			}
		})
	}
}
