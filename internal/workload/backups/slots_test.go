package backups

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// requireWait begins a backup that lasts until the test ends, and checks how long it has waited.
func requireWait(t *testing.T, all uploadSlots, project string, want time.Duration) *uploadSlot {
	t.Helper()
	begun := time.Now()
	slot, err := all.acquire(t.Context(), project)
	if waited := time.Since(begun); err != nil || waited != want {
		t.Fatalf("%s has waited %v, want %v: %v", project, waited, want, err)
	}
	t.Cleanup(slot.release)
	return slot
}

func requireBlocked(t *testing.T, all uploadSlots, project string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*maxTurn)
	defer cancel()
	if slot, err := all.acquire(ctx, project); err == nil {
		slot.release()
		t.Errorf("%s has got a slot", project)
	}
}

func TestLongBackupDelaysOtherProjectsByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newUploadSlots()
		red := requireWait(t, all, "red", 0)
		requireBlocked(t, all, "red")
		requireWait(t, all, "blue", 0)
		requireWait(t, all, "green", maxTurn)
		requireBlocked(t, all, "yellow")
		red.release()
		requireWait(t, all, "yellow", 0)
	})
}

func TestShortOrCanceledBackupGivesUpItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newUploadSlots()
		red := requireWait(t, all, "red", 0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := all.acquire(ctx, "blue"); err == nil {
			t.Fatal("blue has begun during the turn of red")
		}
		red.release()
		requireWait(t, all, "blue", 0)
		requireWait(t, all, "green", maxTurn) // the timer of red's turn must not end that of blue
	})
}

func TestDetachedBackupDelaysOnlyItsOwnProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newUploadSlots()
		for _, project := range []string{"red", "blue", "green", "yellow", "white"} {
			requireWait(t, all, project, 0).detach()
		}
		requireBlocked(t, all, "red")
	})
}
