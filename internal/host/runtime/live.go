package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"os"
)

// ErrNotRunning is the error of Dial and Addresses for a container that is stopped or frozen.
var ErrNotRunning = errors.New("the container is stopped or frozen")

// A liveContainer is what the Runtime keeps of a running container, because finding it costs more than frequent calls do.
type liveContainer struct {
	init    *process
	cgroups cgroups
	// sharesNetwork is set while init is in the host's network namespace: early in a start, or because of raw.lxc.
	sharesNetwork bool
}

// live returns the current run of a container. It fails with ErrNotRunning.
func (r *Runtime) live(name string) (c *liveContainer, err error) {
	c = r.liveContainers.Get(name)
	if c == nil || c.init.Exited() {
		if c, err = r.findLive(name); err != nil {
			return nil, err
		}
	}
	if c.cgroups.frozen() {
		return nil, ErrNotRunning
	}
	return c, nil
}

func (r *Runtime) findLive(name string) (*liveContainer, error) {
	init, err := r.init(name)
	if err != nil || init == nil {
		return nil, cmp.Or(err, ErrNotRunning)
	}
	// A starting init enters its cgroups first, and then leaves the host's network namespace. Only then are the cgroups final.
	own, errOwn := os.Stat(fmt.Sprintf("/proc/%d/ns/net", init.pid))
	host, errHost := os.Stat("/proc/thread-self/ns/net")
	g, err := cgroupsOf(init.pid)
	if err = errors.Join(errOwn, errHost, err); err != nil {
		init.Close()
		return nil, err
	}
	// Another call may still use the entry that this one replaces, so the garbage collector closes the handles.
	c := &liveContainer{init: init, cgroups: g, sharesNetwork: os.SameFile(own, host)}
	if !c.sharesNetwork {
		r.liveContainers.Set(name, c)
	}
	return c, nil
}
