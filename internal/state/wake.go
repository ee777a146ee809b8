package state

// WakeWatchers closes the watch channels of all existing views without changing any table.
func (s *Store) WakeWatchers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.view.Load()
	s.publish(&next, topicMembers|topicEntities|topicOther)
}
