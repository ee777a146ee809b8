package instances

import (
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/lock"
	"incusd/internal/state"
)

// A localRecord is the power state of an instance that this host has decided and the replicated store lacks.
type localRecord struct {
	Running bool `json:"running"`
	// Requested says that a user has asked for this state, which therefore overrides boot.autostart=true.
	Requested bool `json:"requested,omitempty"`
	// Delete says that an ephemeral instance has stopped, and its deletion is deferred.
	Delete bool `json:"delete,omitempty"`
	// Root is the volume that the container was started from; empty unless that start was local.
	Root    string `json:"root,omitempty"`
	Failure string `json:"failure,omitempty"`
	// Config has the changed volatile keys; an empty value unsets a key.
	Config map[string]string `json:"config,omitempty"`
	// Events are the latest lifecycle events, the oldest first.
	Events []localEvent `json:"events,omitempty"`
	// Row is the instance's last row, if the local view has dropped it at the member's forced removal.
	Row *state.Instance `json:"row,omitempty"`
	// Volumes are the rows of its custom volumes, which were dropped with it.
	Volumes []*state.Entity `json:"volumes,omitempty"`
}

// A localEvent is a lifecycle event that has not been emitted yet.
type localEvent struct {
	// Request is the idempotency key of the command that emits it.
	Request string              `json:"request"`
	Name    string              `json:"name"`
	By      *api.EventRequestor `json:"by,omitempty"`
	Audit   *api.AuditEntry     `json:"audit,omitempty"`
}

// A journal has the local records, and stores them durably. It is empty while the store accepts this member's proposals.
type journal struct {
	disk Records
	// writing serializes the changes of each record.
	writing lock.Mutex

	mu       sync.Mutex
	records  map[string]*localRecord // immutable
	revision uint64
}

// openJournal loads the records. It logs and skips those that it cannot read.
func openJournal(disk Records, log *slog.Logger) *journal {
	j := &journal{disk: disk, records: map[string]*localRecord{}}
	stored, err := disk.PowerRecords()
	if err != nil {
		log.Error("cannot read the local power states", "err", err)
	}
	for id, data := range stored {
		record := &localRecord{}
		if err := json.Unmarshal(data, record); err != nil {
			log.Error("cannot read a local power state; ignoring it", "id", id, "err", err)
			continue
		}
		j.records[id] = record
	}
	return j
}

// clone returns a mutable copy of a record, or an empty record for nil.
func (l *localRecord) clone() *localRecord {
	c := localRecord{}
	if l != nil {
		c = *l
	}
	c.Config, c.Events = collect.Merge(c.Config, nil), slices.Clone(c.Events)
	return &c
}

// get returns the record of an instance, or nil.
func (j *journal) get(id string) *localRecord {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.records[id]
}

// ids returns the instances that have a record, and a number that changes with every record.
func (j *journal) ids() (ids []string, revision uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Collect(maps.Keys(j.records)), j.revision
}

func (j *journal) set(id string, record *localRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.revision++
	if record == nil {
		delete(j.records, id)
	} else {
		j.records[id] = record
	}
}

// update changes a record and syncs it. If that fails, an intent is dropped, whereas a change that has already happened
// to the container is kept in memory.
func (j *journal) update(id string, intent bool, change func(*localRecord)) error {
	defer j.writing.Lock(id)()
	record := j.get(id).clone()
	change(record)
	data, err := json.Marshal(record)
	if err == nil {
		err = j.disk.SetPowerRecord(id, data)
	}
	if err == nil || !intent {
		j.set(id, record)
	}
	return err
}

// drop deletes a record, if there is one.
func (j *journal) drop(id string) error {
	defer j.writing.Lock(id)()
	if j.get(id) == nil {
		return nil
	}
	err := j.disk.SetPowerRecord(id, nil)
	if err == nil {
		j.set(id, nil)
	}
	return err
}
