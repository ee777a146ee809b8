package backups

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// requireWait begins a backup that lasts until the test ends, and checks how long it has waited.
func requireWait(t *testing.T, all *uploadSlots, project string, want time.Duration) {
	t.Helper()
	begun := time.Now()
	end, err := all.acquire(t.Context(), project)
	if waited := time.Since(begun); err != nil || waited != want {
		t.Fatalf("%s has waited %v, want %v: %v", project, waited, want, err)
	}
	t.Cleanup(end)
}

func requireBlocked(t *testing.T, all *uploadSlots, project string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*maxShortUpload)
	defer cancel()
	if end, err := all.acquire(ctx, project); err == nil {
		end()
		t.Errorf("%s has got a slot", project)
	}
}

func TestLongBackupDelaysOtherProjectsByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newUploadSlots()
		requireWait(t, all, "red", 0)
		requireWait(t, all, "blue", maxShortUpload)
		requireWait(t, all, "green", maxShortUpload)
		requireBlocked(t, all, "yellow")
	})
}

func TestBackupWithoutALaneDelaysOnlyItsOwnProject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newUploadSlots()
		for _, project := range []string{"red", "blue", "green", "yellow", "white"} {
			requireWait(t, all, project, 0)
			all.releaseEarly(project)
		}
		requireBlocked(t, all, "red")
	})
}
