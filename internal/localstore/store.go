package localstore

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"syscall"

	bolt "go.etcd.io/bbolt"

	"incusd/internal/base/durable"
)

// A Store is an open local store. Several goroutines may use it at once. A method that changes something blocks until
// the change is on disk, except for SetCommitHint. It fails with api.DiskFull if there is no space, and then nothing is
// changed.
type Store struct {
	path string
	db   *bolt.DB
	hint *hintFile

	mu   sync.RWMutex
	data contents
	// reserve and ballast are set by Reserve.
	reserve int64
	ballast durable.Ballast
}

// contents is all that is in the bbolt file.
type contents struct {
	current   *Replica
	join      *JoinRecord
	peers     []Peer
	removal   *Removal
	exclusion *Exclusion
	readmit   *Readmission
	moved     map[string]Move
	config    map[string]string
	resources resourceIndex
}

// Path returns the name of the file.
func (s *Store) Path() string { return s.path }

// Close releases the file. The store must not be used afterwards.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.hint.close(), s.db.Close())
}

// ReplicaIDs returns the IDs of the local database that a join is filling and of the one in use.
func (s *Store) ReplicaIDs() []string {
	var ids []string
	// The join is read first: when it succeeds, one transaction makes its local database the current one.
	if rec, ok := s.Join(); ok {
		ids = append(ids, rec.Replica.ID)
	}
	if rep, ok := s.Current(); ok {
		ids = append(ids, rep.ID)
	}
	return ids
}

// Current returns this member's local database. It is false until the first SetCurrent.
func (s *Store) Current() (Replica, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return optional(s.data.current)
}

// SetCurrent makes r this member's local database.
func (s *Store) SetCurrent(r Replica) error {
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.current = &r
		return put(tx, bucketMember, keyCurrent, r)
	})
}

// Join returns the join that has begun and not ended, if there is one.
func (s *Store) Join() (*JoinRecord, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.data.join.clone(), s.data.join != nil
}

// SetJoin records that a join has begun, or changes that record.
func (s *Store) SetJoin(join *JoinRecord) error {
	join = join.clone()
	if join == nil {
		return errors.New("no join to record")
	}
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.join = join
		return put(tx, bucketMember, keyJoin, join)
	})
}

// ClearJoin forgets a join that has failed. It is harmless if there is none.
func (s *Store) ClearJoin() error {
	var gone string
	err := s.change(func(tx *bolt.Tx, data *contents) error {
		if data.join != nil {
			gone = data.join.Replica.ID
		}
		data.join = nil
		return remove(tx, bucketMember, keyJoin)
	})
	if err == nil {
		s.hint.forget(gone)
	}
	return err
}

// FinishJoin makes the joining local database the current one and forgets the join, in one transaction. It returns the
// local database that was current, whose directory can be removed; the zero value means that there was none. It fails
// if no join has begun.
func (s *Store) FinishJoin() (old Replica, err error) {
	err = s.change(func(tx *bolt.Tx, data *contents) error {
		if data.join == nil {
			return errors.New("no join has begun")
		}
		old, _ = optional(data.current)
		fresh := data.join.Replica
		data.current, data.join, data.exclusion, data.readmit = &fresh, nil, nil, nil
		if err := errors.Join(remove(tx, bucketMember, keyExclusion), remove(tx, bucketMember, keyReadmit)); err != nil {
			return err
		}
		if err := put(tx, bucketMember, keyCurrent, fresh); err != nil {
			return err
		}
		return remove(tx, bucketMember, keyJoin)
	})
	if err != nil {
		return Replica{}, err
	}
	s.hint.forget(old.ID)
	return old, nil
}

// Removal reports whether this server was removed from the cluster of its current local database.
func (s *Store) Removal() (Removal, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return optional(s.data.removal)
}

// SetRemoval records that this server was removed from the cluster of its current local database.
func (s *Store) SetRemoval(r Removal) error {
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.removal = &r
		return put(tx, bucketMember, keyRemoval, r)
	})
}

// StartOver makes fresh the current local database and forgets the former cluster, in one transaction. The configuration
// stays, and so do the resource records. It fails while a join is recorded.
func (s *Store) StartOver(fresh Replica) error {
	var old Replica
	err := s.change(func(tx *bolt.Tx, data *contents) error {
		if data.join != nil {
			return errors.New("a join has begun")
		}
		old, _ = optional(data.current)
		data.current, data.peers, data.removal = &fresh, nil, nil
		data.exclusion, data.readmit, data.moved = nil, nil, nil
		var gone []error
		for _, key := range []string{keyPeers, keyRemoval, keyExclusion, keyReadmit, keyMoved} {
			gone = append(gone, remove(tx, bucketMember, key))
		}
		return errors.Join(put(tx, bucketMember, keyCurrent, fresh), errors.Join(gone...))
	})
	if err == nil {
		s.hint.forget(old.ID)
	}
	return err
}

// Peers returns the members that this one last knew.
func (s *Store) Peers() []Peer {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Clone(s.data.peers)
}

// SetPeers replaces the known members. It writes nothing if they are the same as before.
func (s *Store) SetPeers(peers []Peer) error {
	s.mu.RLock()
	same := slices.Equal(s.data.peers, peers)
	s.mu.RUnlock()
	if same {
		return nil
	}
	peers = slices.Clone(peers)
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.peers = peers
		return put(tx, bucketMember, keyPeers, peers)
	})
}

// Config returns a copy of this member's own configuration.
func (s *Store) Config() map[string]string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.data.config)
}

// SetConfig sets all of the given keys, or none if it fails. An empty value unsets its key. Keys that are not given
// stay.
func (s *Store) SetConfig(set map[string]string) error {
	if len(set) == 0 {
		return nil
	}
	return s.change(func(tx *bolt.Tx, data *contents) error {
		return data.setConfig(tx, set)
	})
}

// setConfig sets keys in the file, and in a copy of the configuration. An empty value unsets its key.
func (c *contents) setConfig(tx *bolt.Tx, set map[string]string) error {
	c.config = maps.Clone(c.config)
	for key, value := range set {
		var err error
		if value == "" {
			delete(c.config, key)
			err = remove(tx, bucketConfig, key)
		} else {
			c.config[key] = value
			err = put(tx, bucketConfig, key, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// optional returns a copy of a record, and false if there is none.
func optional[T any](record *T) (value T, ok bool) {
	if record == nil {
		return value, false
	}
	return *record, true
}

// CommitHint returns an index up to which the log of the local database is certainly committed; 0 if nothing is known. After a
// crash of the host it may be too low, but never too high.
func (s *Store) CommitHint(replicaID string) uint64 {
	return s.hint.get(replicaID)
}

// SetCommitHint records that the log of the local database is committed up to index. It ignores an index that is lower than
// the recorded one. It does not wait for the disk. If a crash of the host loses the hint, this member shows older
// data until it hears from a leader.
func (s *Store) SetCommitHint(replicaID string, index uint64) error {
	if err := s.hint.set(replicaID, index); err != nil {
		return withReason(s.path, err)
	}
	return nil
}

// change runs f in one transaction, and again after releasing ballast if the disk is full. f changes both the file,
// through tx, and a copy of the contents. Readers see the change once it is on disk.
func (s *Store) change(f func(tx *bolt.Tx, data *contents) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var data contents
	if err := s.write(func(tx *bolt.Tx) error { data = s.data; return f(tx, &data) }); err != nil {
		return err
	}
	s.data = data
	return nil
}

// write runs f in one transaction. The caller has the lock.
func (s *Store) write(f func(tx *bolt.Tx) error) error {
	err := s.ballast.Retry(func() error { return catchCorruption(s.path, func() error { return s.db.Update(f) }) })
	if err != nil {
		return withReason(s.path, err)
	}
	s.replenish()
	return nil
}

// SyncCommitHints returns when the recorded hints are on disk.
func (s *Store) SyncCommitHints() error { return syscall.Fdatasync(int(s.hint.file.Fd())) }
