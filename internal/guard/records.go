package guard

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"incusd/internal/durable"
	"incusd/internal/lease"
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
	data, err := os.ReadFile(recordsPath(dir))
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return records{}, fmt.Errorf("read %s: %w", recordsPath(dir), err)
	}
	return all, nil
}

func (r records) write(dir string) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.WriteFile(recordsPath(dir), data, 0o600)
}

// Recorded returns the IDs of the instances that the guard with this directory has a record of.
func Recorded(dir string) ([]string, error) {
	all, err := readRecords(dir)
	return slices.Collect(maps.Keys(all.Leases)), err
}

// save writes the records if they have changed. If that fails, the changes are undone, as if the rows had not been seen.
func (g *Guard) save() error {
	next := records{Member: g.member, Leases: make(map[string]Record, len(g.leases))}
	for id, e := range g.leases {
		next.Leases[id] = Record{e.OwnerRecord, e.forced}
	}
	if maps.Equal(next.Leases, g.saved.Leases) && (next.Member == g.saved.Member || len(next.Leases) == 0) {
		return nil
	}
	err := next.write(g.cfg.Dir)
	if err == nil {
		g.saved = next
		return nil
	}
	for id, e := range g.leases {
		before := g.saved.Leases[id].OwnerRecord
		// An armed row is obeyed even without a record.
		if g.saved.Member == g.member && (before.Fenced || e.command.Verb == lease.Arm) {
			e.OwnerRecord = before
		}
	}
	return fmt.Errorf("save the lease records: %w", err)
}
