package network

import (
	"sync"

	"incusd/internal/base/lock"
)

// servers holds the running dnsmasq supervisors by network ID. The zero value is empty.
type servers struct{ lock.Map[*server] }

// stop removes the server of a network, and waits for it to exit.
func (s *servers) stop(id string) {
	if one := s.Delete(id); one != nil {
		one.stop()
	}
}

// stopAll stops all supervisors concurrently, and the processes for which keep is false.
func (s *servers) stopAll(keep func(*server) bool) {
	var ended sync.WaitGroup
	for _, id := range s.IDs() {
		if one := s.Delete(id); one != nil {
			one.detached = keep(one)
			ended.Go(one.stop)
		}
	}
	ended.Wait()
}

// reload makes the server of a network, if it has one, reread the host files.
func (s *servers) reload(id string) {
	if one := s.Get(id); one != nil {
		one.reload()
	}
}
