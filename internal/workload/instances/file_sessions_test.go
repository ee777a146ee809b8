package instances

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/workload/instances/instancestest"
)

func TestCloneAndFileSessionExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(Config{Records: instancestest.New()})
		leave, _ := h.sessions.enter(t.Context(), "c")
		if _, err := h.sessions.keepOut(t.Context(), "c"); err == nil {
			t.Error("a clone begins during a session")
		}
		time.AfterFunc(sessionGrace/2, leave)
		admit, err := h.sessions.keepOut(t.Context(), "c")
		if err != nil {
			t.Fatalf("with a session that ends: %v", err)
		}
		defer admit()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := h.sessions.enter(ctx, "c"); err == nil {
			t.Error("a session begins during a clone")
		}
	})
}
