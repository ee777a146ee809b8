package presence

import "incusd/internal/raftstore"

// Replica gives access to the replica in use.
type Replica interface {
	// Store returns the open store; nil before the daemon has started.
	Store() *raftstore.Store
	// Local returns the local view, which may be stale. Its watch channels also close when the replica is replaced.
	Local() *raftstore.View
	// Swapped returns a channel that is closed when the replica is next replaced.
	Swapped() <-chan struct{}
}
