// Package controllertest provides a store for the unit tests of controllers.
package controllertest

import (
	"context"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// Member is the ID of the only member of a Store.
const Member = "id-1"

// A Store is the state of a standalone server without Raft: it applies each command at once. It implements
// controller.Store.
type Store struct {
	mu     sync.Mutex // orders the commands
	tables *state.Store
}

// NewStore returns an initialized Store.
func NewStore(t *testing.T) *Store {
	t.Helper()
	s := &Store{tables: state.New()}
	pair, err := trust.Generate(trust.Server)
	if err != nil {
		t.Fatal(err)
	}
	self := state.Member{
		ID: Member, Certificate: string(pair.CertPEM), Fingerprint: pair.Fingerprint(), Architecture: "x86_64",
		CommandVersion: state.CommandVersion,
	}
	body := state.ClusterInit{ClusterID: "cluster-1", Member: self}
	if _, err := raftstore.Propose(t.Context(), s, state.KindClusterInit, time.Now(), nil, body); err != nil {
		t.Fatal(err)
	}
	return s
}

// ID returns Member.
func (s *Store) ID() string { return Member }

// Local returns the current tables.
func (s *Store) Local() *raftstore.View {
	return &raftstore.View{View: s.tables.View(), Leader: Member}
}

// Read returns Local.
func (s *Store) Read(context.Context) (*raftstore.View, error) { return s.Local(), nil }

// ReadOrOffline returns Local.
func (s *Store) ReadOrOffline(context.Context) (*raftstore.View, error) { return s.Local(), nil }

// Basis returns Local.
func (s *Store) Basis(context.Context) (*raftstore.View, error) { return s.Local(), nil }

// Excluded returns nil.
func (s *Store) Excluded() *api.Error { return nil }

// WakeWatchers closes all watch channels, as the replacement of the local database does.
func (s *Store) WakeWatchers() { s.tables.WakeWatchers() }

// Propose applies cmd, and returns its rejection as an error.
func (s *Store) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return state.Result{}, err
	}
	results, _, err := s.tables.Apply(s.tables.View().Index()+1, 1, entry)
	if err != nil {
		return state.Result{}, err
	}
	if results[0].Err != nil {
		return state.Result{}, results[0].Err
	}
	return results[0], nil
}
