package runtime

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"incusd/internal/base/durable"
	"incusd/internal/testenv/powerloss"
)

func TestRemovedContainerStaysRemovedAfterAPowerCut(t *testing.T) {
	disk := powerloss.New(t)
	r := New(filepath.Join(disk.Dir, "containers"), slog.New(slog.DiscardHandler))
	if err := r.Remove(t.Context(), "c1"); err != nil {
		t.Fatalf("on a host that has never run a container: %v", err)
	}
	if err := errors.Join(os.MkdirAll(r.path("c1"), 0o700), durable.SyncFS(disk.Dir)); err != nil {
		t.Fatal(err)
	}
	if err := r.Remove(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	disk.Cut()
	disk.Restore()
	if names, err := r.Names(); err != nil || len(names) > 0 {
		t.Errorf("after the power cut, the containers are %q, %v", names, err)
	}
}
