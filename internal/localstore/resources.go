package localstore

import (
	"maps"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// resourceIndex has the records of the pools, networks and volumes on this host. Unlike the rest of the contents it is
// changed in place, after the file. So the cost of one more record does not grow with their number.
type resourceIndex struct {
	byID   map[string]Made
	byName map[resourceName][]string // IDs, in the order in which they were recorded
}

// resourceName is a kind and a name. Entities of two local databases may have the same.
type resourceName struct{ kind, name string }

func newResourceIndex() resourceIndex {
	return resourceIndex{byID: map[string]Made{}, byName: map[resourceName][]string{}}
}

func (m resourceIndex) set(r Made) {
	m.clear(r.ID)
	m.byID[r.ID] = r
	at := resourceName{r.Kind, r.Name}
	m.byName[at] = append(m.byName[at], r.ID)
}

func (m resourceIndex) clear(id string) {
	r, ok := m.byID[id]
	if !ok {
		return
	}
	delete(m.byID, id)
	at := resourceName{r.Kind, r.Name}
	m.byName[at] = slices.DeleteFunc(m.byName[at], func(other string) bool { return other == id })
	if len(m.byName[at]) == 0 {
		delete(m.byName, at)
	}
}

// Made lists copies of all records, by ID.
func (s *Store) Made() []Made {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(slices.Sorted(maps.Keys(s.data.resources.byID)))
}

// MadeOf returns the record of the entity with that ID.
func (s *Store) MadeOf(id string) (Made, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.data.resources.byID[id]
	return r.clone(), ok
}

// MadeNamed lists the records of a kind and name, of all local databases.
func (s *Store) MadeNamed(kind, name string) []Made {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(s.data.resources.byName[resourceName{kind, name}])
}

func (s *Store) copies(ids []string) []Made {
	list := make([]Made, 0, len(ids))
	for _, id := range ids {
		list = append(list, s.data.resources.byID[id].clone())
	}
	return list
}

// SetMade records what is on this host, or is about to be.
func (s *Store) SetMade(r Made) error {
	r = r.clone()
	return s.changeResources(
		func(tx *bolt.Tx) error { return put(tx, bucketMember, prefixResource+r.ID, r) },
		func() { s.data.resources.set(r) },
	)
}

// ClearMade forgets what is not on this host any more. It is harmless if there is no record of it.
func (s *Store) ClearMade(id string) error {
	return s.changeResources(
		func(tx *bolt.Tx) error { return remove(tx, bucketMember, prefixResource+id) },
		func() { s.data.resources.clear(id) },
	)
}

// changeResources changes the file, and then the records in memory.
func (s *Store) changeResources(file func(tx *bolt.Tx) error, memory func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.write(file); err != nil {
		return err
	}
	memory()
	return nil
}
