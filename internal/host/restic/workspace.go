package restic

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// A workspace is the directory with restic's cache, and with a temporary directory for each process. It usually shares the disk
// of the database, so the cache is given up when space is short: restic then downloads metadata each time.
type workspace struct {
	dir string
	log *slog.Logger

	mu    sync.Mutex
	users int
	// overflowed is when a process that used the cache last ran out of space.
	overflowed time.Time
}

// acquire creates a temporary directory, whose path is relative to w.dir, and reports whether the cache may be used.
func (w *workspace) acquire() (temp string, useCache bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tidy()
	if err := os.MkdirAll(filepath.Join(w.dir, "tmp"), 0o700); err != nil {
		return "", false, err
	}
	if temp, err = os.MkdirTemp(filepath.Join(w.dir, "tmp"), ""); err != nil {
		return "", false, err
	}
	w.users++
	return filepath.Join("tmp", filepath.Base(temp)), w.cacheFits(), nil
}

func (w *workspace) release(temp string) {
	_ = os.RemoveAll(filepath.Join(w.dir, temp)) // tidy tries again
	w.mu.Lock()
	defer w.mu.Unlock()
	w.users--
	w.tidy()
}

// tidy deletes what a crash has left behind, and a cache that does not fit, unless restic is running.
func (w *workspace) tidy() {
	if w.users > 0 {
		return
	}
	err := os.RemoveAll(filepath.Join(w.dir, "tmp"))
	if !w.cacheFits() {
		err = errors.Join(err, os.RemoveAll(filepath.Join(w.dir, "cache")))
	}
	if err != nil {
		w.log.Warn("cannot delete restic's temporary files", "err", err)
	}
}

// cacheFits leaves room for the packs that a backup assembles. After an overflow it is false for a day, or each attempt would
// fill the disk again.
func (w *workspace) cacheFits() bool {
	space, err := durable.SpaceOf(w.dir)
	return err == nil && space.Free >= 3*space.Headroom() && time.Since(w.overflowed) > 24*time.Hour
}

// checkSpace fails if the disk has no more than the database's reserve.
func (w *workspace) checkSpace(usesCache bool) error {
	space, err := durable.SpaceOf(w.dir)
	if err != nil || space.Free > space.Headroom() {
		return err
	}
	if usesCache {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.overflowed = time.Now()
	}
	return api.AsError(reserve.DatabaseFull(space)).WithHint("free some space there; restic needs it for temporary files")
}
