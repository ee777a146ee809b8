package lock

import (
	"maps"
	"slices"
	"sync"

	"incusd/internal/collect"
)

// A Map has values by ID, behind a mutex. The zero value is empty and ready to use.
type Map[V any] struct {
	mu     sync.Mutex
	values map[string]V
}

// Get returns the value of an ID, or the zero value.
func (m *Map[V]) Get(id string) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.values[id]
}

// Set sets the value of an ID.
func (m *Map[V]) Set(id string, value V) {
	m.mu.Lock()
	defer m.mu.Unlock()
	collect.Put(&m.values, id, value)
}

// Delete removes an ID, and returns the value that it had.
func (m *Map[V]) Delete(id string) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	value := m.values[id]
	delete(m.values, id)
	return value
}

// IDs returns the sorted IDs.
func (m *Map[V]) IDs() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.values))
}
