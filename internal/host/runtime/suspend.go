package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"incusd/internal/base/durable"

	"golang.org/x/sys/unix"
)

// Files in a container's directory that mark it as suspended. The second says that it was already frozen by Freeze.
const (
	suspendedFile       = "suspended"
	suspendedFrozenFile = "suspended-frozen"
)

// Suspend freezes a container until Resume or its next start, without waiting for its processes. Neither Release nor
// Unfreeze ends that; Stop does, because the container is about to exit. Suspend does nothing for a stopped or suspended
// container. It may be called by another process than the daemon.
func (r *Runtime) Suspend(name string) error {
	return r.withFreezer(name, func() error {
		if r.suspended(name) {
			return nil
		}
		init, err := r.init(name)
		if err != nil || init == nil {
			return err
		}
		defer init.Close()
		g, err := cgroupsOf(init.pid)
		if err != nil {
			return err
		}
		mark := suspendedFile
		if g.frozen() && !r.marked(name, heldFile) {
			mark = suspendedFrozenFile
		}
		if err := os.WriteFile(r.path(name, mark), nil, 0o600); err != nil {
			return err
		}
		return g.setFrozen(true)
	})
}

// Resume undoes Suspend. A container that is also frozen by Freeze or Hold stays frozen.
func (r *Runtime) Resume(name string) error {
	return r.withFreezer(name, func() error {
		if r.marked(name, suspendedFile) && !r.marked(name, heldFile) {
			if err := r.thawIfRunning(name); err != nil {
				return err
			}
		}
		return errors.Join(r.unmark(name, suspendedFile), r.unmark(name, suspendedFrozenFile))
	})
}

func (r *Runtime) suspended(name string) bool {
	return r.marked(name, suspendedFile) || r.marked(name, suspendedFrozenFile)
}

func (r *Runtime) marked(name, file string) bool {
	_, err := os.Lstat(r.path(name, file))
	return !errors.Is(err, fs.ErrNotExist)
}

func (r *Runtime) unmark(name, file string) error {
	return durable.IgnoreMissing(os.Remove(r.path(name, file)))
}

func (r *Runtime) thawIfRunning(name string) error {
	init, err := r.init(name)
	if err != nil || init == nil {
		return err
	}
	defer init.Close()
	return thaw(init)
}

// withFreezer calls change under a lock among processes, unless the container has no directory. It gives up after a
// second, because the other process may be stopped.
func (r *Runtime) withFreezer(name string, change func() error) error {
	if err := checkName(name); err != nil {
		return err
	}
	dir, err := os.Open(r.path(name))
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	defer dir.Close()
	for limit := time.Now().Add(time.Second); ; time.Sleep(pollInterval) {
		err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			defer unix.Flock(int(dir.Fd()), unix.LOCK_UN) // a child that is being started shares the descriptor
			return change()
		}
		if time.Now().After(limit) {
			return fmt.Errorf("lock the freezer of container %s: %w", name, err)
		}
	}
}
