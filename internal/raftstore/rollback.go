package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"incusd/api"
)

// Raft never rolls back a committed entry, provided that no member forgets what it has written. A member whose files
// were replaced by an older copy breaks that assumption: with its vote, the others may elect a leader that lacks
// acknowledged entries. A member that has applied those entries notices when that leader overwrites them in its log.
// The state machine cannot undo them, so it is rebuilt from the snapshot and the entries that are still valid.
//
// The member with the older copy has also forgotten its votes, so the others may elect a second leader in the same
// term. Raft compares only the index and term of entries, and treats those of both leaders as identical. checkEntries
// also compares their content and their append time.

// A RollbackError reports that the cluster has rolled back acknowledged entries. The store must be closed, and can
// then be reopened.
type RollbackError struct{ From, To uint64 }

func (e *RollbackError) Error() string {
	return fmt.Sprintf("acknowledged entries %d to %d of the replicated log were rolled back: another member's files were replaced by an older copy, and its cluster continued from there", e.From, e.To)
}

// Unwrap gives the error a reason, for the requests that end with it.
func (e *RollbackError) Unwrap() []error { return []error{api.Unavailable, ErrReopen} }

var keyRollback = []byte("incus.undone")

// A rollback records the entries that were last rolled back. It is read when the local database is reopened.
type rollback struct {
	// From and To are the first and the last entry that was applied here and is not valid any more.
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
	// Term is the term of the leader that lacks them. A snapshot of an earlier term may hold them.
	Term uint64 `json:"term"`
	// Truncate is true until these entries, and the snapshots of Term that may hold them, have been removed here.
	Truncate bool `json:"cut,omitempty"`
}

// hint returns how much of an index that was known to be committed is still valid.
func (r *rollback) hint(index uint64) uint64 {
	if r == nil || index > r.To {
		return index
	}
	return min(index, r.From-1)
}

// mayDelete is called before entries are deleted. Compaction is always allowed. If a leader wants the end of the log
// deleted, and entries there are already applied, mayDelete records them and fails with a RollbackError.
func (s *Store) mayDelete(from, to uint64) error {
	last, err := s.disk.db.LastIndex()
	if err != nil || to < last {
		return err // compaction
	}
	applied := s.fsm.applied.Load()
	if from > applied || !s.appliedFromLog(from) {
		return nil
	}
	if err := s.disk.recordRollback(rollback{From: from, To: applied, Term: s.raft.CurrentTerm()}); err != nil {
		return err
	}
	return &RollbackError{From: from, To: applied}
}

func (d *disk) recordRollback(r rollback) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return diskError("record the rollback", d.db.Set(keyRollback, data))
}

// errTwoLeaders refuses the entries of a second leader while this member still follows the first.
var errTwoLeaders = errors.New("this term has another leader: the files of a member were replaced by an older copy")

// checkEntries compares the entries that a leader sends with those that this log already has. If two entries have the
// same index and term but differ, another leader wrote all entries of that term here. Then checkEntries makes the store
// fail with a RollbackError, and the entries are removed when the store is opened again.
func (s *Store) checkEntries(req *raft.AppendEntriesRequest) error {
	if len(req.Entries) == 0 {
		return nil
	}
	entries := req.Entries
	if entries[0].Index == req.PrevLogEntry {
		req.Entries = entries[1:] // see withEntryBefore
	}
	last, err := s.disk.db.LastIndex()
	if err != nil {
		return nil // Raft will meet the same error
	}
	for _, sent := range entries {
		if sent.Index > last {
			return nil
		}
		var here raft.Log
		if s.disk.db.GetLog(sent.Index, &here) != nil {
			continue // the entry is only in a snapshot
		}
		// Raft sees a difference in the term, unless a snapshot covers the entry. The later entries are therefore compared too.
		if here.Term == sent.Term && !sameEntry(&here, sent) {
			return s.rollBackTerm(req, &here, last)
		}
	}
	return nil
}

func sameEntry(a, b *raft.Log) bool {
	return a.Type == b.Type && bytes.Equal(a.Data, b.Data) &&
		(a.AppendedAt.IsZero() || b.AppendedAt.IsZero() || a.AppendedAt.Equal(b.AppendedAt))
}

// rollBackTerm makes the store fail, and records a rollback from the first entry of l's term on.
func (s *Store) rollBackTerm(req *raft.AppendEntriesRequest, l *raft.Log, last uint64) error {
	if term, err := s.disk.db.GetUint64(keyCurrentTerm); err != nil || req.Term < term {
		return nil // Raft refuses it
	}
	if leader := s.Leader(); leader != "" && leader != string(req.ID) {
		return errTwoLeaders
	}
	from := l.Index
	for before := *l; from > 1 && s.disk.db.GetLog(from-1, &before) == nil && before.Term == l.Term; {
		from--
	}
	err := s.disk.recordRollback(rollback{From: from, To: last, Term: l.Term, Truncate: true})
	if err == nil {
		err = &RollbackError{From: from, To: last}
	}
	s.fail(err)
	return err
}

// appliedFromLog reports whether the tables, which have passed index, got the entry there from this log. They may
// instead have got it with a leader's snapshot, and then this log may have a different entry.
func (s *Store) appliedFromLog(index uint64) bool {
	list, err := s.disk.snapshots.List()
	if err != nil {
		return false
	}
	if len(list) == 0 || index > list[0].Index {
		return true
	}
	var l raft.Log
	return s.disk.db.GetLog(list[0].Index, &l) == nil && l.Term == list[0].Term
}

// readRollback returns the recorded rollback, or nil if there was none. It removes the snapshots that contain
// rolled-back entries.
func (d *disk) readRollback() (*rollback, error) {
	data, err := d.db.Get(keyRollback)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	var r rollback
	if err == nil {
		err = json.Unmarshal(data, &r)
	}
	if err != nil {
		return nil, damaged("%s: read the rollback record: %v", logFile(d.dir), err)
	}
	list, err := d.snapshots.List()
	if err != nil {
		return nil, diskError("list the snapshots", err)
	}
	for _, meta := range list {
		if meta.Index >= r.From && meta.Term < r.Term || r.Truncate && meta.Term >= r.Term {
			if err := os.RemoveAll(filepath.Join(d.snapshots.dir, meta.ID)); err != nil {
				return nil, diskError("remove a snapshot with rolled-back entries", err)
			}
		}
	}
	if r.Truncate {
		if err := d.db.DeleteRange(r.From, r.To); err != nil {
			return nil, diskError("remove the rolled-back entries", err)
		}
		r.Truncate = false
		if err := d.recordRollback(r); err != nil {
			return nil, err
		}
	}
	return &r, nil
}
