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

// Raft never takes back what it has committed, provided that no member forgets what it has written. But a member
// whose files were replaced by an older copy has forgotten something. With its vote the others may elect a leader
// that lacks acknowledged entries. A member that has applied those entries finds out when that leader overwrites them
// in its log. Its tables cannot go back. So they are made again from its snapshot and from the entries that are still
// valid.
//
// The member with the older copy has also forgotten its votes. So the others may elect a second leader in a term that
// already had one. Raft compares only the index and the term of entries, and takes those of both leaders for the same.
// checkEntries compares their content, and the time at which their leader made them.

// An UndoneError says that the cluster has taken back entries that were acknowledged. The store must
// be closed; it can be opened again.
type UndoneError struct{ From, To uint64 }

func (e *UndoneError) Error() string {
	return fmt.Sprintf("entries %d to %d of the replicated log, which had been acknowledged, were taken back: "+
		"the files of another member were replaced by an older copy, and its cluster went on from there", e.From, e.To)
}

// Unwrap gives the error a reason, for the requests that end with it.
func (e *UndoneError) Unwrap() error { return api.Unavailable }

var keyUndone = []byte("incus.undone")

// undone is a note about the entries that were taken back last. It is read when the replica is opened again.
type undone struct {
	// From and To are the first and the last entry that was applied here and is not valid any more.
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
	// Term is the term of the leader that lacks them. A snapshot of an earlier term may hold them.
	Term uint64 `json:"term"`
	// Cut is true until these entries, and the snapshots of Term that may hold them, have been removed here.
	Cut bool `json:"cut,omitempty"`
}

// hint returns how much of an index that was known to be committed is still valid.
func (u *undone) hint(index uint64) uint64 {
	if u == nil || index > u.To {
		return index
	}
	return min(index, u.From-1)
}

// mayDelete is called before entries are deleted. Compaction is always allowed. If a leader wants the end of the log
// deleted, and entries there are already applied, mayDelete writes a note of them and fails with an UndoneError.
func (s *Store) mayDelete(from, to uint64) error {
	last, err := s.disk.db.LastIndex()
	if err != nil || to < last {
		return err // compaction
	}
	applied := s.fsm.applied.Load()
	if from > applied || !s.appliedFromLog(from) {
		return nil
	}
	if err := s.disk.noteUndone(undone{From: from, To: applied, Term: s.raft.CurrentTerm()}); err != nil {
		return err
	}
	return &UndoneError{From: from, To: applied}
}

func (d *disk) noteUndone(u undone) error {
	note, err := json.Marshal(u)
	if err != nil {
		return err
	}
	return diskError("note what was taken back", d.db.Set(keyUndone, note))
}

// errTwoLeaders refuses the entries of a second leader while this member still follows the first.
var errTwoLeaders = errors.New("this term has another leader: the files of a member were replaced by an older copy")

// checkEntries compares the entries that a leader sends with those that this log already has. If two entries have the
// same index and term but differ, another leader made all entries of that term here. Then checkEntries makes the store
// fail with an UndoneError, and the entries are removed when the store is opened again.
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
		if here.Term != sent.Term {
			return nil // Raft sees the difference
		}
		if !sameEntry(&here, sent) {
			return s.forgetTerm(req, &here, last)
		}
	}
	return nil
}

func sameEntry(a, b *raft.Log) bool {
	return a.Type == b.Type && bytes.Equal(a.Data, b.Data) &&
		(a.AppendedAt.IsZero() || b.AppendedAt.IsZero() || a.AppendedAt.Equal(b.AppendedAt))
}

// forgetTerm makes the store fail, with a note to remove all entries from the first one of l's term on.
func (s *Store) forgetTerm(req *raft.AppendEntriesRequest, l *raft.Log, last uint64) error {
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
	err := s.disk.noteUndone(undone{From: from, To: last, Term: l.Term, Cut: true})
	if err == nil {
		err = &UndoneError{From: from, To: last}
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

// readUndone returns the note; nil if nothing was ever taken back. It removes the snapshots that have entries which
// were taken back.
func (d *disk) readUndone() (*undone, error) {
	data, err := d.db.Get(keyUndone)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	var u undone
	if err == nil {
		err = json.Unmarshal(data, &u)
	}
	if err != nil {
		return nil, damaged("%s: read what was taken back: %v", logFile(d.dir), err)
	}
	list, err := d.snapshots.List()
	if err != nil {
		return nil, diskError("list the snapshots", err)
	}
	for _, meta := range list {
		if meta.Index >= u.From && meta.Term < u.Term || u.Cut && meta.Term >= u.Term {
			if err := os.RemoveAll(filepath.Join(d.snapshots.dir, meta.ID)); err != nil {
				return nil, diskError("remove a snapshot of what was taken back", err)
			}
		}
	}
	if u.Cut {
		if err := d.db.DeleteRange(u.From, u.To); err != nil {
			return nil, diskError("remove what was taken back", err)
		}
		u.Cut = false
		if err := d.noteUndone(u); err != nil {
			return nil, err
		}
	}
	return &u, nil
}
