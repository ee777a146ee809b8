package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"incusd/internal/base/durable"

	"golang.org/x/sys/unix"
)

// heldFile, in a container's directory, marks it as temporarily frozen. The process that holds the container locks it.
const heldFile = "held"

// Hold freezes a container until Release is called. It records that on disk, so that the next daemon can release it
// after a crash.
func (r *Runtime) Hold(ctx context.Context, name string) error {
	err := r.withFreezer(name, func() error {
		mark, err := os.OpenFile(r.path(name, heldFile), os.O_RDONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		r.closeHold(name)
		r.holds.Store(name, mark)
		return unix.Flock(int(mark.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	})
	if err != nil {
		return err
	}
	if err := r.Freeze(ctx, name); err != nil {
		return errors.Join(err, r.Release(name))
	}
	return nil
}

// restartFile, in a container's directory, marks a shutdown as part of a restart.
const restartFile = "again"

// restartLimit is how long the shutdown of a restart may take. A later exit is the container's own.
const restartLimit = 24 * time.Hour

// RunAgain records on disk whether the container's next exit counts as a reboot, regardless of how init exits. The next
// daemon thus completes a restart that a crash has interrupted. Start clears the mark.
func (r *Runtime) RunAgain(name string, wanted bool) error {
	if err := checkName(name); err != nil {
		return err
	}
	if wanted {
		return os.WriteFile(r.path(name, restartFile), nil, 0o600)
	}
	return r.unmark(name, restartFile)
}

// awaitedFile, in a container's directory, is dated at the latest shutdown that no kill was meant to follow.
const awaitedFile = "awaited"

// MarkAwaited records on disk that a shutdown begins now, and that the container may take any time for it. Start clears the mark.
func (r *Runtime) MarkAwaited(name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	return os.WriteFile(r.path(name, awaitedFile), nil, 0o600) // the truncation also dates an existing file
}

// AwaitedSince returns the time of the latest MarkAwaited in a container's current run; zero if there is none.
func (r *Runtime) AwaitedSince(name string) time.Time {
	info, err := os.Stat(r.path(name, awaitedFile))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// Release resumes a container that Hold has frozen, unless it is suspended. It does nothing for any other, even a frozen one.
func (r *Runtime) Release(name string) error {
	defer r.closeHold(name)
	return r.withFreezer(name, func() error { return r.release(name) })
}

// ReleaseAbandoned is Release for a container whose Hold was called by a process that has exited.
func (r *Runtime) ReleaseAbandoned(name string) error {
	return r.withFreezer(name, func() error {
		mark, err := os.Open(r.path(name, heldFile))
		if err != nil {
			return durable.IgnoreMissing(err)
		}
		defer mark.Close()
		if unix.Flock(int(mark.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
			return nil
		}
		return r.release(name)
	})
}

func (r *Runtime) release(name string) error {
	if r.marked(name, heldFile) && !r.suspended(name) {
		if err := r.thawIfRunning(name); err != nil {
			return fmt.Errorf("release container %s: %w", name, err)
		}
	}
	return r.unmark(name, heldFile)
}

func (r *Runtime) closeHold(name string) {
	if mark, ok := r.holds.LoadAndDelete(name); ok {
		mark.(*os.File).Close()
	}
}
