package random

import (
	"errors"
	"runtime"
	"sync"

	"incusd/internal/clustertest"
)

// A crashTrap kills the daemon that passes a failpoint after a number of others.
type crashTrap struct {
	mu    sync.Mutex
	armed bool
	left  int
	point string
	kills sync.WaitGroup
}

func (c *crashTrap) install(s *clustertest.Server) {
	clustertest.OnFailpoint(func(point string) error {
		if !c.trip(s, point) {
			return nil
		}
		for s.Runs() { // Kill disconnects the daemon at once, and then waits for this goroutine
			runtime.Gosched()
		}
		return errors.New("the daemon was killed")
	})(s)
}

func (c *crashTrap) trip(s *clustertest.Server, point string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left--; !c.armed || c.left != 0 {
		return false
	}
	c.point = point
	c.kills.Go(s.Kill)
	return true
}

// arm sets the trap on the nth failpoint from now.
func (c *crashTrap) arm(nth int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.armed, c.left, c.point = true, nth, ""
}

func (c *crashTrap) isArmed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.armed
}

// disarm returns the failpoint at which a daemon was killed, or "".
func (c *crashTrap) disarm() string {
	c.mu.Lock()
	c.armed = false
	point := c.point
	c.mu.Unlock()
	c.kills.Wait()
	return point
}
