package instances

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/workload/instances/instancestest"
)

func TestReplacementInterruptsASessionThatWaitsForItsClone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sessions fileSessions
		endClone, _ := sessions.keepOut(t.Context(), "c")
		defer endClone()
		opened := make(chan error)
		go func() {
			_, err := sessions.open(t.Context(), "c", func(ctx context.Context) (io.ReadWriteCloser, bool, error) {
				_, err := sessions.enter(ctx, "c")
				return nil, false, err
			})
			opened <- err
		}()
		synctest.Wait()
		if _, err := sessions.closeAll(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		if err := <-opened; !errors.Is(err, api.Conflict) {
			t.Errorf("the session has ended with %v, want a conflict", err)
		}
	})
}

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
