package offsite

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOneLongBackupDelaysOtherProjectsByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		begun := time.Now()
		for n, project := range []string{"red", "blue"} {
			end, err := all.acquire(t.Context(), project)
			if waited := time.Since(begun); err != nil || waited != time.Duration(n)*maxTurn {
				t.Fatalf("%s has waited %v: %v", project, waited, err)
			}
			defer end()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*maxTurn)
		defer cancel()
		if end, err := all.acquire(ctx, "green"); err == nil {
			end()
			t.Error("three backups run at once")
		}
	})
}
