package backups

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// requireWait begins a backup that lasts until the test ends, and checks how long it has waited.
func requireWait(t *testing.T, all *turns, project string, want time.Duration) {
	t.Helper()
	begun := time.Now()
	end, err := all.acquire(t.Context(), project)
	if waited := time.Since(begun); err != nil || waited != want {
		t.Fatalf("%s has waited %v, want %v: %v", project, waited, want, err)
	}
	t.Cleanup(end)
}

func requireBlocked(t *testing.T, all *turns, project string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*maxTurn)
	defer cancel()
	if end, err := all.acquire(ctx, project); err == nil {
		end()
		t.Errorf("%s has got a turn", project)
	}
}

func TestLongBackupDelaysOtherProjectsByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTurns()
		requireWait(t, all, "red", 0)
		requireWait(t, all, "blue", maxTurn)
		requireWait(t, all, "green", maxTurn)
		requireBlocked(t, all, "yellow")
	})
}

func TestBackupWithoutALaneDelaysOnlyItsOwnProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTurns()
		for _, project := range []string{"red", "blue", "green", "yellow", "white"} {
			requireWait(t, all, project, 0)
			all.leaveLane(project)
		}
		requireBlocked(t, all, "red")
	})
}
