package raftstore

import (
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// copies finds the members that run twice. The mesh leads to whichever of the two has sent the last packet, so a copy of a member's
// host takes its place in turns, and cannot find the original itself. A restart differs in that the former process never returns.
//
// A process is identified by its start, in nanoseconds by its own clock. All members thus take the same one for the copy.
type copies struct {
	mu sync.Mutex
	of map[string]*processes // by member ID
}

type processes struct {
	// last has answered since the time since, and former before that. copied is 0 unless two have taken turns.
	last, former, copied int64
	since                time.Time
}

// observe records that a process has answered a connection that was begun at the time dialed, and reports whether it is a copy.
func (c *copies) observe(id string, process int64, dialed time.Time) (isCopy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := collect.Entry(&c.of, id)
	if process != p.last && process != 0 && !dialed.Before(p.since) { // an earlier connection may have reached it before it ended
		if process == p.former {
			p.copied = max(process, p.last)
		}
		p.last, p.former, p.since = process, p.last, time.Now()
	}
	return process != 0 && process == p.copied
}

// known returns the process that is a copy of a member; 0 if none is known.
func (c *copies) known(id string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return collect.Entry(&c.of, id).copied
}

func errCopy(name string) *api.Error {
	return api.Errorf(api.MemberCopied, "Two servers answer in the mesh as member %q, and this is the one that has started later", name).
		WithHint("to use it as a new server, stop incusd here, move its state directory aside and start incusd. "+
			"To keep it as %s, permanently stop the other server, and restart incusd here", name)
}
