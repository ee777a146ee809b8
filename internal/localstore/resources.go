package localstore

import (
	"maps"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// made has the records of what is on this machine. Unlike the rest of the contents it is changed in place, after the
// file. So the cost of one more record does not grow with their number.
type made struct {
	byID   map[string]Made
	byName map[named][]string // IDs, in the order in which they were recorded
}

// named is a kind and a name. Entities of two replicas may have the same.
type named struct{ kind, name string }

func newMade() made { return made{byID: map[string]Made{}, byName: map[named][]string{}} }

func (m made) set(r Made) {
	m.clear(r.ID)
	m.byID[r.ID] = r
	at := named{r.Kind, r.Name}
	m.byName[at] = append(m.byName[at], r.ID)
}

func (m made) clear(id string) {
	r, ok := m.byID[id]
	if !ok {
		return
	}
	delete(m.byID, id)
	at := named{r.Kind, r.Name}
	m.byName[at] = slices.DeleteFunc(m.byName[at], func(other string) bool { return other == id })
	if len(m.byName[at]) == 0 {
		delete(m.byName, at)
	}
}

// Made lists copies of all records, by ID.
func (s *Store) Made() []Made {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(slices.Sorted(maps.Keys(s.data.made.byID)))
}

// MadeOf returns the record of the entity with that ID.
func (s *Store) MadeOf(id string) (Made, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.data.made.byID[id]
	return r.clone(), ok
}

// MadeNamed lists the records of a kind and name, of all replicas.
func (s *Store) MadeNamed(kind, name string) []Made {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(s.data.made.byName[named{kind, name}])
}

func (s *Store) copies(ids []string) []Made {
	list := make([]Made, 0, len(ids))
	for _, id := range ids {
		list = append(list, s.data.made.byID[id].clone())
	}
	return list
}

// SetMade records what is on this machine, or is about to be.
func (s *Store) SetMade(r Made) error {
	r = r.clone()
	return s.changeMade(
		func(tx *bolt.Tx) error { return put(tx, bucketMember, prefixMade+r.ID, r) },
		func() { s.data.made.set(r) },
	)
}

// ClearMade forgets what is not on this machine any more. It is harmless if there is no record of it.
func (s *Store) ClearMade(id string) error {
	return s.changeMade(
		func(tx *bolt.Tx) error { return remove(tx, bucketMember, prefixMade+id) },
		func() { s.data.made.clear(id) },
	)
}

// changeMade changes the file, and then the records in memory.
func (s *Store) changeMade(file func(tx *bolt.Tx) error, memory func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.write(file); err != nil {
		return err
	}
	memory()
	return nil
}
