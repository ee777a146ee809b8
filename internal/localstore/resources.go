package localstore

import (
	"maps"
	"slices"

	"incusd/internal/base/collect"

	bolt "go.etcd.io/bbolt"
)

// resourceIndex has the records of the pools, networks and volumes on this host. Unlike the rest of the contents it is
// changed in place, after the file. So the cost of one more record does not grow with their number.
type resourceIndex struct {
	byID   map[string]Resource
	byName map[resourceName][]string // IDs, in the order in which they were recorded
}

// resourceName is a kind and a name. Entities of two local databases may have the same.
type resourceName struct{ kind, name string }

func newResourceIndex() resourceIndex {
	return resourceIndex{byID: map[string]Resource{}, byName: map[resourceName][]string{}}
}

func (m resourceIndex) set(r Resource) {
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

// Resources lists copies of all records, by ID.
func (s *Store) Resources() []Resource {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(slices.Sorted(maps.Keys(s.data.resources.byID)))
}

// ResourceOf returns the record of the entity with that ID.
func (s *Store) ResourceOf(id string) (Resource, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.data.resources.byID[id]
	return r.clone(), ok
}

// ResourcesNamed lists the records of a kind and name, of all local databases.
func (s *Store) ResourcesNamed(kind, name string) []Resource {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.copies(s.data.resources.byName[resourceName{kind, name}])
}

func (s *Store) copies(ids []string) []Resource {
	return collect.Map(ids, func(id string) Resource { return s.data.resources.byID[id].clone() })
}

// SetResource records what is on this host, or is about to be.
func (s *Store) SetResource(r Resource) error {
	r = r.clone()
	return s.changeResources(
		func(tx *bolt.Tx) error { return put(tx, bucketMember, prefixResource+r.ID, r) },
		func() { s.data.resources.set(r) },
	)
}

// ClearResource forgets what is not on this host any more. It is harmless if there is no record of it.
func (s *Store) ClearResource(id string) error {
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
