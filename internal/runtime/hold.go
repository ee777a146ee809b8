package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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
	if err := os.Remove(r.path(name, restartFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Release resumes a container that Hold has frozen. It does nothing for any other, even a frozen one.
func (r *Runtime) Release(name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	if _, err := os.Lstat(r.path(name, heldFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	init, err := r.init(name)
	if err == nil && init != nil {
		err = thaw(init)
		init.close()
	}
	if err != nil {
		return fmt.Errorf("release container %s: %w", name, err)
	}
	return os.Remove(r.path(name, heldFile))
}
