package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// heldFile, in a container's directory, marks it as temporarily frozen.
const heldFile = "held"

// Hold freezes a container until Release is called. It records that on disk, so that the next daemon can release it
// after a crash.
func (r *Runtime) Hold(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	if err := os.WriteFile(r.path(name, heldFile), nil, 0o600); err != nil {
		return err
	}
	if err := r.Freeze(ctx, name); err != nil {
		return errors.Join(err, r.Release(name))
	}
	return nil
}

// restartFile, in a container's directory, marks a shutdown as part of a restart.
const restartFile = "again"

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

// Release resumes a container that Hold has frozen, unless it is suspended. It does nothing for any other, even a frozen one.
func (r *Runtime) Release(name string) error {
	return r.withFreezer(name, func() error {
		if r.marked(name, heldFile) && !r.suspended(name) {
			if err := r.thawIfRunning(name); err != nil {
				return fmt.Errorf("release container %s: %w", name, err)
			}
		}
		return r.unmark(name, heldFile)
	})
}
