package images

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/raftstore"
)

// A ledger records which of this member's images belong to the current history of the database. Within one history, a
// row disappears only through a committed deletion, expiry or refresh. So an image that is in the ledger and no longer
// in the database was deleted on request, however long this member was offline, and whichever version applied the
// command. Any other image without a row is unknown, and is kept.
//
// The file lies beside the database, so that both are moved, copied and rolled back together. A lost entry is safe: it
// turns a deleted image into an unknown one.
type ledger struct {
	path string

	mu      sync.Mutex
	loaded  bool
	history string
	images  map[string]bool
}

// ledgerFile is the stored form of a ledger.
type ledgerFile struct {
	History string   `json:"history"`
	Images  []string `json:"images"`
}

// historyOf identifies the log that a view results from. A new database, a restore, a quorum recovery and a join each
// begin another. It is empty if view is not, or not yet, the state of this member.
func (s *Service) historyOf(view *raftstore.View) string {
	if !view.Loaded() {
		return ""
	}
	id := s.cfg.Store.ID()
	if _, ok := view.Member(id); !ok {
		return ""
	}
	c := view.Cluster()
	return fmt.Sprintf("%s/%d/%s", c.ID, c.Incarnation, id)
}

// load reads the file at the first use. A damaged file counts as empty. The caller holds mu.
func (l *ledger) load() {
	if l.loaded {
		return
	}
	l.loaded, l.images = true, map[string]bool{}
	var file ledgerFile
	if durable.ReadJSON(l.path, &file) != nil {
		return
	}
	l.history = file.History
	l.images = collect.Set(file.Images)
}

// has reports whether an image belongs to a history.
func (l *ledger) has(history, fingerprint string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	return history != "" && history == l.history && l.images[fingerprint]
}

// list returns the images that belong to a history.
func (l *ledger) list(history string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	if history != l.history {
		return nil
	}
	return slices.Sorted(maps.Keys(l.images))
}

// update adds and drops images. The entries of another history are forgotten. If the file cannot be written, as on a
// full disk, the change still holds until the daemon exits.
func (l *ledger) update(history string, add, drop []string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	if history == "" {
		return nil
	}
	changed := false
	if history != l.history {
		changed, l.history, l.images = len(l.images) > 0, history, map[string]bool{}
	}
	for _, fingerprint := range add {
		changed = changed || !l.images[fingerprint]
		l.images[fingerprint] = true
	}
	for _, fingerprint := range drop {
		changed = changed || l.images[fingerprint]
		delete(l.images, fingerprint)
	}
	if !changed {
		return nil
	}
	file := ledgerFile{history, slices.Sorted(maps.Keys(l.images))}
	if err := durable.WriteJSON(l.path, file); !errors.Is(err, fs.ErrNotExist) { // the database was moved away
		return err
	}
	return nil
}

// updateLedger changes the ledger for the history of view.
func (s *Service) updateLedger(view *raftstore.View, add, drop []string) {
	if err := s.ledger.update(s.historyOf(view), add, drop); err != nil {
		s.cfg.Log.Warn("cannot write the image ledger", "err", err)
	}
}

// isDeleted reports whether view, if it is current, shows that an image was deleted on request.
func (s *Service) isDeleted(view *raftstore.View, fingerprint string) bool {
	return !view.ImageExists(fingerprint) && s.ledger.has(s.historyOf(view), fingerprint)
}
