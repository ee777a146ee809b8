package instances

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/lock"
	"incusd/internal/workload/instances/instancestest"
)

func TestCloneAndFileSessionExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine, root := instancestest.New(), rootVolume{volume: storage.ContainerVolume("c")}
		h := newHost(Config{Records: machine, Volumes: machine})
		if err := machine.CreateVolume(t.Context(), root.pool, root.volume, nil); err != nil {
			t.Fatal(err)
		}
		clones := 0
		machine.FailOn(func(action, _ string) error {
			if action != "clone" {
				return nil
			}
			clones++
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := h.sessions.Wait(ctx, "c", lock.Request{Mode: lock.Write}); err == nil {
				t.Error("a session begins during a clone")
			}
			return nil
		})
		leave, _ := h.sessions.Wait(t.Context(), "c", lock.Request{Mode: lock.Write})
		if err := h.cloneRoot(t.Context(), "c", root, root.volume.Snapshot("a")); err != nil || clones != 0 {
			t.Errorf("with an open session: %v, %d clones", err, clones)
		}
		time.AfterFunc(sessionGrace/2, leave)
		if err := h.cloneRoot(t.Context(), "c", root, root.volume.Snapshot("b")); err != nil || clones != 1 {
			t.Errorf("with a session that ends: %v, %d clones", err, clones)
		}
	})
}
