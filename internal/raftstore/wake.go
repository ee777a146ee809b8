package raftstore

// WakeWatchers closes the watch channels of all existing views. Call it after replacing the store with another one:
// its watchers would otherwise wait for a change that never comes.
func (s *Store) WakeWatchers() { s.fsm.state.WakeWatchers() }
