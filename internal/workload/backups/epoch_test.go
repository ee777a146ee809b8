package backups

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

func TestOnlyTheLatestClusterToClaimARepositoryWritesToIt(t *testing.T) {
	viewOf := func(id string) *state.View {
		rows, _ := controllertest.Cluster()
		if id == "recovered" {
			rows.Add("recovery", state.Recovery{Incarnation: 1, ID: id})
			id = "old"
		}
		rows["cluster"] = []any{state.Cluster{ID: id, BackupOrigin: "old", Enabled: true}}
		return rows.View(t)
	}
	for _, test := range []struct {
		// writers has the cluster of each backup, in order. A superseded one was resumed first.
		name, writers string
		// superseded has the clusters that must pause. history has the backups that the last writer counts as its own.
		superseded, history string
	}{
		{"one cluster", "old old", "", "0 1"},
		{"rebuild", "old rebuilt rebuilt", "old recovered", "0 1 2"},
		{"quorum recovery", "old recovered", "old rebuilt", "0 1"},
		{"rebuild is undone", "old rebuilt old", "rebuilt", "0 2"},
		{"recovered cluster yields", "old recovered old", "rebuilt recovered", "0 2"},
		{"claim is repeated", "old rebuilt old rebuilt", "old recovered", "0 1 3"},
	} {
		var backups []*Backup
		var last epoch
		now := time.Date(2026, 1, 7, 20, 0, 0, 0, time.UTC) // the clock is fixed, because no decision may depend on it
		for n, writer := range strings.Fields(test.writers) {
			last = nextEpoch(viewOf(writer), backups, now)
			tags := append(last.tags("old"), "type="+api.BackupOfCluster, fmt.Sprint("serial=", nextSerial(backups, now)))
			b, _ := parseSnapshot(restic.Snapshot{ID: fmt.Sprint(n), Time: now, Tags: tags})
			backups = append(backups, b)
		}
		var superseded, history []string
		for _, id := range []string{"old", "rebuilt", "recovered"} {
			if isSuperseded(viewOf(id), backups) {
				superseded = append(superseded, id)
			}
		}
		for _, b := range backups {
			if last.includes(b) {
				history = append(history, b.ID)
			}
		}
		if strings.Join(superseded, " ") != test.superseded || strings.Join(history, " ") != test.history {
			t.Errorf("%s: superseded are %v, want %q; the history is %v, want %q", test.name, superseded, test.superseded, history, test.history)
		}
	}
}
