package guard

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/state/lease"
)

// A Record is the durable part of a lease on its owner.
type Record struct {
	lease.OwnerRecord
	// Forced is set by Instance.Force.
	Forced bool `json:"forced,omitempty"`
}

// records is the content of the guard's file.
type records struct {
	Member string            `json:"member"`
	Leases map[string]Record `json:"leases"`
}

func recordsPath(dir string) string { return filepath.Join(dir, "leases.json") }

func readRecords(dir string) (records, error) {
	var all records
	if err := durable.ReadJSON(recordsPath(dir), &all); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return records{}, fmt.Errorf("read %s: %w", recordsPath(dir), err)
	}
	return all, nil
}

func (r records) write(dir string) error {
	return durable.WriteJSON(recordsPath(dir), r)
}

// Recorded returns the IDs of the instances that the guard with this directory has a record of.
func Recorded(dir string) ([]string, error) {
	all, err := readRecords(dir)
	return slices.Collect(maps.Keys(all.Leases)), err
}

// records returns the current records. The caller holds g.mu.
func (g *Guard) records() records {
	all := records{Member: g.member, Leases: make(map[string]Record, len(g.leases))}
	for id, e := range g.leases {
		all.Leases[id] = Record{e.OwnerRecord, e.forced}
	}
	return all
}

func (r records) equal(other records) bool {
	return maps.Equal(r.Leases, other.Leases) && (r.Member == other.Member || len(r.Leases) == 0)
}

// save writes changed records in the background, because a slow disk must not delay the renewals. The caller holds g.mu.
func (g *Guard) save() {
	if g.writing != nil || g.records().equal(g.saved) {
		return
	}
	g.writing = make(chan struct{})
	go func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		for next := g.records(); !next.equal(g.saved); next = g.records() {
			g.mu.Unlock()
			err := g.write(next)
			g.mu.Lock()
			g.saveErr = err
			if err != nil {
				break
			}
			g.saved = next
		}
		close(g.writing)
		g.writing = nil
	}()
}

// awaitSaved waits for a write that is in progress, but ends well before answerTimeout.
func (g *Guard) awaitSaved(shortest lease.Timeout) {
	g.mu.Lock()
	writing := g.writing
	g.mu.Unlock()
	if writing != nil {
		select {
		case <-writing:
		case <-time.After(answerTimeout(shortest) * 2 / 5):
		}
	}
}
