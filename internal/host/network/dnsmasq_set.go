package network

import "sync"

// servers holds the running dnsmasq supervisors by network ID. The zero value is empty.
type servers struct {
	mu   sync.Mutex
	byID map[string]*server
}

// get returns the server of a network, or nil if it has none.
func (s *servers) get(id string) *server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

func (s *servers) put(id string, one *server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[string]*server{}
	}
	s.byID[id] = one
}

// stop removes the server of a network, and waits for it to exit.
func (s *servers) stop(id string) {
	s.mu.Lock()
	one := s.byID[id]
	delete(s.byID, id)
	s.mu.Unlock()
	if one != nil {
		one.stop()
	}
}

// stopAll stops all supervisors concurrently, and the processes for which keep is false.
func (s *servers) stopAll(keep func(*server) bool) {
	s.mu.Lock()
	all := s.byID
	s.byID = nil
	s.mu.Unlock()
	var ended sync.WaitGroup
	for _, one := range all {
		one.detached = keep(one)
		ended.Go(one.stop)
	}
	ended.Wait()
}

// reload makes the server of a network, if it has one, reread the host files.
func (s *servers) reload(id string) {
	if one := s.get(id); one != nil {
		one.reload()
	}
}
