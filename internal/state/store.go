package state

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-memdb"
)

// A Store holds one member's copy of the tables. Only one of Apply, SetServers and Restore runs at a time; readers
// never wait.
type Store struct {
	mu   sync.Mutex // held while the tables are changed
	db   *memdb.MemDB
	view atomic.Pointer[View]
	// requestSeqs maps the ID of each request in the current view to its Seq. Only Apply reads it.
	requestSeqs map[string]uint64
}

// New returns an empty store.
func New() *Store {
	s := &Store{db: newDB(), requestSeqs: map[string]uint64{}}
	s.view.Store(&View{
		db: s.db, txn: s.db.Txn(false), changes: noChanges(), endpointChanges: noChanges(),
		watches: watches{}.renewed(allTopics),
	})
	return s
}

// EmptyView returns a view of empty tables, which uses changed for all its watch channels.
func EmptyView(changed chan struct{}) *View {
	v := *New().View()
	for i := range v.watches {
		v.watches[i] = changed
	}
	return &v
}

// View returns the tables as they are after the last applied entry. It never blocks.
func (s *Store) View() *View { return s.view.Load() }

// Apply applies one entry. It returns one Result per command, and the events that
// follow. Entries come in the order of their indexes.
//
// An error means that this member must stop: the entry cannot be read, or has a kind
// or version of command that this build does not know (api.StoreDamaged,
// api.StoreTooNew), or was applied before. Nothing was changed then.
func (s *Store) Apply(index, term uint64, entry []byte) ([]Result, []Event, error) {
	steps, err := decodeSteps(entry)
	if err != nil {
		return nil, nil, fmt.Errorf("apply entry %d: %w", index, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.view.Load()
	if index <= v.index {
		return nil, nil, fmt.Errorf("apply entry %d: the applied index is already %d", index, v.index)
	}
	b := s.newBatch()
	results := make([]Result, len(steps))
	for i, st := range steps {
		results[i] = b.run(st)
	}
	next := &View{txn: s.db.Txn(false), index: index, term: term, servers: v.servers, counts: b.counts, logs: b.logs}
	next.marked = slices.ContainsFunc(steps, step.isMark)
	next.changes = v.changes.with(b.changed)
	next.endpointChanges = v.endpointChanges.with(b.changedEndpoints)
	s.publish(next, b.topics)
	return results, b.events, nil
}

// SetServers records Raft's committed configuration, from which the API reports the voters. It is not an entry, and
// does not change the index.
func (s *Store) SetServers(servers []Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.view.Load()
	old := next.servers
	next.servers = sortedServers(servers)
	if !slices.Equal(old, next.servers) {
		s.publish(&next, topicMembers)
	}
}

// publish replaces the current view with v, and wakes the watchers of topics.
func (s *Store) publish(v *View, topics topic) {
	old := s.view.Load()
	v.db = s.db
	v.watches = old.watches.renewed(topics)
	s.view.Store(v)
	old.watches.end(topics)
}

// WakeWatchers closes the watch channels of all existing views without changing any table.
func (s *Store) WakeWatchers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.view.Load()
	s.publish(&next, allTopics)
}
