package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"incusd/internal/shared/bounded"
)

const (
	// commandTimeout limits one call of a tool, such as mkfs.
	commandTimeout = 2 * time.Minute
	// copyTimeout limits the copy of a whole volume.
	copyTimeout = 12 * time.Hour
	// drainTimeout limits the wait for the output of a tool that has exited. If it expires, a tool that has done its work counts
	// as failed, so it must outlast any stall of an overloaded host.
	drainTimeout = time.Minute
)

// A runner runs a tool and returns its standard output.
type runner func(ctx context.Context, name string, args ...string) (string, error)

// execute is the runner for real tools. It uses no shell, and the C locale.
func execute(ctx context.Context, name string, args ...string) (string, error) {
	limit := commandTimeout
	if name == "cp" || name == "blkdiscard" || slices.Contains(args, sendReceive) {
		limit = copyTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	out, messages, err := bounded.Run(command(ctx, name, args...))
	if err != nil {
		return "", toolError(ctx, name, messages+" "+string(out[:min(len(out), bounded.MaxMessages)]), err)
	}
	return string(out), nil
}

func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = drainTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // cancellation must also kill the tool's children
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// toolError returns the error of a tool that has failed with this output.
func toolError(ctx context.Context, name, output string, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s was interrupted: %w", name, ctx.Err())
	}
	message := strings.Join(strings.Fields(output), " ")
	if strings.Contains(message, "No space left on device") {
		return fmt.Errorf("%s: %w", name, syscall.ENOSPC)
	}
	if strings.Contains(message, "Input/output error") {
		return fmt.Errorf("%s: %.8192s: %w", name, message, syscall.EIO)
	}
	if outOfSpace.MatchString(message) {
		return fmt.Errorf("%s: %.8192s: %w", name, message, syscall.ENOSPC)
	}
	if message == "" {
		message = err.Error()
	}
	return fmt.Errorf("%s: %.8192s", name, message)
}

// outOfSpace matches the messages of ZFS and LVM about a full pool.
var outOfSpace = regexp.MustCompile(`out of (data )?space|[Ii]nsufficient free space|free space in thin pool .* reached threshold`)

// errorContains reports whether a tool has failed with a message that contains text.
func errorContains(err error, text string) bool {
	return err != nil && strings.Contains(err.Error(), text)
}

// interrupted reports whether a tool was killed before it could answer.
func interrupted(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// An absentError is the error of a lookup whose object a successful listing lacks. The tools fail alike for a missing object
// and for any other cause, so a failed lookup alone proves nothing.
type absentError struct{ error }

// isAbsent reports whether a lookup has failed because its object certainly does not exist.
func isAbsent(err error) bool { return errors.As(err, new(absentError)) }

// unlessAbsent returns the error of a lookup, unless its object does not exist.
func unlessAbsent(err error) error {
	if isAbsent(err) {
		return nil
	}
	return err
}

// confirmAbsence makes the error of a lookup an absentError if isListed succeeds and does not find the object.
func confirmAbsence(err error, isListed func() (bool, error)) error {
	if err == nil || interrupted(err) {
		return err
	}
	if found, listErr := isListed(); listErr == nil && !found {
		return absentError{err}
	}
	return err
}

// hasLine reports whether a listing has a name on a line of its own.
func hasLine(listing, name string) bool {
	for line := range strings.Lines(listing) {
		if strings.TrimSpace(line) == name {
			return true
		}
	}
	return false
}

// parseTwoNumbers parses the result of a tool that prints two sizes.
func parseTwoNumbers(out string, err error) (a, b uint64, _ error) {
	if err != nil {
		return 0, 0, err
	}
	fields := strings.Fields(out)
	if len(fields) != 2 {
		return 0, 0, fmt.Errorf("expected two numbers in %q", out)
	}
	a, err = strconv.ParseUint(fields[0], 10, 64)
	b, err2 := strconv.ParseUint(fields[1], 10, 64)
	return a, b, errors.Join(err, err2)
}
