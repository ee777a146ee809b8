package lock

import (
	"maps"
	"slices"
	"sync"

	"incusd/internal/base/collect"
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

// Groups has a changing group of members for each ID, behind a mutex. The zero value is empty and ready to use.
type Groups[T any] struct {
	mu      sync.Mutex
	members map[*T]string
}

// Add adds a member to a group, until remove is called.
func (g *Groups[T]) Add(id string, member T) (remove func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	collect.Put(&g.members, &member, id)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.members, &member)
	}
}

// Each calls f for the members of a group, in any order. No member is added or removed meanwhile.
func (g *Groups[T]) Each(id string, f func(T)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for member, group := range g.members {
		if group == id {
			f(*member)
		}
	}
}
