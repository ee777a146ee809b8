package raftstore

// attached returns the local database with a member ID.
func (e *Endpoint) attached(id string) (*Store, bool) {
	value, _ := e.stores.Load(id)
	s, ok := value.(*Store)
	return s, ok
}

// Attach makes s reachable for incoming connections.
func (e *Endpoint) Attach(s *Store) {
	e.stores.Store(s.cfg.ID, s)
}

// Detach undoes Attach. Open connections stay until the store is closed.
func (e *Endpoint) Detach(s *Store) {
	e.stores.CompareAndDelete(s.cfg.ID, s)
}
