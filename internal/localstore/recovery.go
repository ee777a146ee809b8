package localstore

import (
	"maps"

	bolt "go.etcd.io/bbolt"
)

// Exclusion returns why this member does not take part in its cluster any more. It is false for a member that takes part.
func (s *Store) Exclusion() (Exclusion, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return optional(s.data.exclusion)
}

// SetExclusion records that this member does not take part any more with the local database in the directory dir. It
// does nothing if dir is not the current local database's directory any more.
func (s *Store) SetExclusion(dir string, out Exclusion) error {
	return s.change(func(tx *bolt.Tx, data *contents) error {
		if data.current == nil || data.current.Dir != dir {
			return nil
		}
		data.exclusion = &out
		return put(tx, bucketMember, keyExclusion, out)
	})
}

// Readmission returns what this member has yet to ask the recovered cluster. It is false if there is nothing to ask.
func (s *Store) Readmission() (Readmission, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return optional(s.data.readmit)
}

// ClearReadmission records that the recovered cluster counts this member again.
func (s *Store) ClearReadmission() error {
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.readmit = nil
		return remove(tx, bucketMember, keyReadmit)
	})
}

// A Switch replaces this member's local database by another one, of the same cluster or of a restored one.
type Switch struct {
	Replica Replica
	// Readmit, if not nil, is what this member has to ask the recovered cluster.
	Readmit *Readmission
	// Config has local keys to change in the same transaction. An empty value unsets a key.
	Config map[string]string
	// Peers, if not nil, replaces the known members.
	Peers []Peer
}

// SwitchReplica makes another local database the current one, in one transaction. It forgets that the member was excluded or
// removed, since that was about the old local database.
func (s *Store) SwitchReplica(to Switch) error {
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.current, data.exclusion, data.removal, data.readmit = &to.Replica, nil, nil, to.Readmit
		if err := put(tx, bucketMember, keyCurrent, to.Replica); err != nil {
			return err
		}
		for _, key := range []string{keyExclusion, keyRemoval} {
			if err := remove(tx, bucketMember, key); err != nil {
				return err
			}
		}
		if err := putOrRemove(tx, keyReadmit, to.Readmit, to.Readmit != nil); err != nil {
			return err
		}
		if to.Peers != nil {
			data.peers = to.Peers
			if err := put(tx, bucketMember, keyPeers, to.Peers); err != nil {
				return err
			}
		}
		return data.setConfig(tx, to.Config)
	})
}

func putOrRemove(tx *bolt.Tx, key string, value any, there bool) error {
	if there {
		return put(tx, bucketMember, key, value)
	}
	return remove(tx, bucketMember, key)
}

// Moved returns a copy of the new addresses of members, by ID. An administrator has changed them while the cluster
// could not be told.
func (s *Store) Moved() map[string]Move {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.data.moved)
}

// SetMoved replaces the new addresses of members, and sets local keys in the same transaction.
func (s *Store) SetMoved(moved map[string]Move, config map[string]string) error {
	moved = maps.Clone(moved)
	return s.change(func(tx *bolt.Tx, data *contents) error {
		data.moved = moved
		if err := putOrRemove(tx, keyMoved, moved, len(moved) > 0); err != nil {
			return err
		}
		return data.setConfig(tx, config)
	})
}

// SetIncarnation records to which incarnation of its cluster the current local database belongs.
func (s *Store) SetIncarnation(n int) error {
	current, ok := s.Current()
	if !ok || current.Incarnation == n {
		return nil
	}
	current.Incarnation = n
	return s.SetCurrent(current)
}
