package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"incusd/api"
)

const (
	// commandTime is the time limit for one call of a tool, such as mkfs.
	commandTime = 2 * time.Minute
	// copyTime is the time limit for copying all files of an instance.
	copyTime = 12 * time.Hour
	// probeTime is the time limit for probing one driver.
	probeTime = 10 * time.Second
)

// A runner runs a tool and returns what it printed.
type runner func(ctx context.Context, name string, args ...string) (string, error)

// execute runs a tool of this machine without a shell. The tool's messages are in English.
func execute(ctx context.Context, name string, args ...string) (string, error) {
	limit := commandTime
	if name == "cp" || slices.Contains(args, sendReceive) {
		limit = copyTime
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // cancellation must also kill the tool's children
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var out, problems bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &problems
	err := cmd.Run()
	switch {
	case err == nil:
		return out.String(), nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("%s took too long: %w", name, ctx.Err())
	}
	said := strings.Join(strings.Fields(problems.String()+" "+out.String()), " ")
	if strings.Contains(said, "No space left on device") {
		return "", fmt.Errorf("%s: %w", name, syscall.ENOSPC)
	}
	if outOfSpace.MatchString(said) {
		return "", fmt.Errorf("%s: %s: %w", name, said, syscall.ENOSPC)
	}
	if said == "" {
		said = err.Error()
	}
	return "", fmt.Errorf("%s: %s", name, said)
}

// outOfSpace matches the messages of ZFS and LVM about a full pool.
var outOfSpace = regexp.MustCompile(`out of (data )?space|[Ii]nsufficient free space|free space in thin pool .* reached threshold`)

// says reports whether a tool has failed with a message that contains text.
func says(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }

// interrupted reports whether a tool was killed before it could answer.
func interrupted(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// twoNumbers reads the output of a tool that prints two sizes.
func twoNumbers(out string, err error) (a, b uint64, _ error) {
	if err != nil {
		return 0, 0, err
	}
	fields := strings.Fields(out)
	if len(fields) != 2 {
		return 0, 0, fmt.Errorf("two numbers are needed in %q", out)
	}
	a, err = strconv.ParseUint(fields[0], 10, 64)
	b, err2 := strconv.ParseUint(fields[1], 10, 64)
	return a, b, errors.Join(err, err2)
}

// explain gives an error of the operating system its reason code.
func explain(err error) error {
	var reasoned *api.Error
	switch {
	case err == nil, errors.As(err, &reasoned):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return api.Errorf(api.DiskFull, "No space left on the disk: %v", err).
			WithHint("free space on the disk of the pool's source, then run the same command again")
	case errors.Is(err, fs.ErrPermission):
		return api.Errorf(api.NotPermitted, "Not permitted: %v", err)
	case errors.Is(err, syscall.EROFS):
		return api.Errorf(api.ConfigInvalid, "The disk can only be read: %v", err).WithHint("choose another source, or mount it for writing")
	}
	return err
}

// saysNotThere reports whether a tool has answered that something is not there. A tool that was interrupted has not
// answered.
func saysNotThere(err error) bool {
	return err != nil && !interrupted(err)
}

// tools fails with the names of those tools that are not installed.
func tools(names ...string) error {
	var missing []string
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			missing = append(missing, name)
		}
	}
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("the tool %s is not installed", missing[0])
	}
	return fmt.Errorf("the tools %s are not installed", strings.Join(missing, ", "))
}

func asRoot() error {
	if os.Geteuid() != 0 {
		return errors.New("the daemon does not run as root")
	}
	return nil
}

// loadModule loads a kernel module, unless the file list in /proc already names the feature that it provides.
func loadModule(ctx context.Context, run runner, module, list, feature string) error {
	loaded := func() bool {
		features, err := os.ReadFile(list)
		return err == nil && slices.Contains(strings.Fields(string(features)), feature)
	}
	if loaded() {
		return nil
	}
	if _, err := run(ctx, "modprobe", module); interrupted(err) {
		return err
	}
	if !loaded() {
		return fmt.Errorf("the kernel has no %s", feature)
	}
	return nil
}

// loadFilesystem fails unless the kernel supports a file system.
func loadFilesystem(ctx context.Context, run runner, name string) error {
	return loadModule(ctx, run, name, "/proc/filesystems", name)
}

// mountedAt returns the source of what is mounted at path. Of several mounts, that is the last, which hides the others.
func mountedAt(path string) (source string, mounted bool, err error) {
	all, err := mountinfo.GetMounts(nil)
	real := resolve(path)
	for _, m := range all {
		if m.Mountpoint == real {
			source, mounted = m.Source, true
		}
	}
	return source, mounted, err
}

// checkNoMounts refuses a folder if something is mounted at it or below it.
func checkNoMounts(path string) error {
	all, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	real := resolve(path)
	for _, m := range all {
		if isWithin(real, m.Mountpoint) {
			return api.Errorf(api.Conflict, "'%s' cannot be removed: '%s' is mounted at '%s'", path, m.Source, m.Mountpoint).WithHint("unmount it, then try again")
		}
	}
	return nil
}

// resolve returns the path without symbolic links, as far as it exists.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return absolute(real)
	}
	path = absolute(path)
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(resolve(parent), filepath.Base(path))
}

func absolute(path string) string {
	if full, err := filepath.Abs(path); err == nil {
		return full
	}
	return path
}

// isWithin reports whether path is the folder or something in it.
func isWithin(folder, path string) bool {
	inside, err := filepath.Rel(folder, path)
	return err == nil && filepath.IsLocal(inside)
}

// measure returns the space of the file system at path.
func measure(path string) (*api.ResourcesStoragePool, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return nil, fmt.Errorf("measure %s: %w", path, err)
	}
	unit := uint64(s.Bsize)
	return &api.ResourcesStoragePool{
		Space:  api.ResourcesStoragePoolSpace{Used: (s.Blocks - s.Bfree) * unit, Total: s.Blocks * unit},
		Inodes: api.ResourcesStoragePoolInodes{Used: s.Files - s.Ffree, Total: s.Files},
	}, nil
}

// free returns how many bytes can still be written at path.
func free(path string) (uint64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return 0, fmt.Errorf("measure %s: %w", path, err)
	}
	return s.Bavail * uint64(s.Bsize), nil
}

// isBlockDevice reports whether path is a disk or a partition.
func isBlockDevice(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeDevice != 0 && info.Mode()&fs.ModeCharDevice == 0
}

// signature returns the type of what is on a block device, or "" if the device is empty.
func signature(ctx context.Context, run runner, device string) (string, error) {
	out, err := run(ctx, "wipefs", "--no-act", "--noheadings", "--output", "TYPE", device)
	if err != nil {
		return "", err
	}
	return strings.Join(strings.Fields(out), ", "), nil
}

// wipe removes what is on the pool's block device, if source.wipe is set.
func wipe(ctx context.Context, run runner, p Pool) error {
	if !isOn(p.Config, "source.wipe") {
		return nil
	}
	_, err := run(ctx, "wipefs", "--all", p.Config["source"])
	return err
}

// checkDevice refuses a block device that is not empty, unless it may be wiped.
func checkDevice(ctx context.Context, run runner, p Pool) error {
	device := p.Config["source"]
	if isOn(p.Config, "source.wipe") {
		return nil
	}
	found, err := signature(ctx, run, device)
	if err != nil {
		return err
	}
	if found != "" {
		return api.Errorf(api.ConfigInvalid, "Source device '%s' isn't empty: it has %s", device, found).
			WithHint("choose an empty device, or set source.wipe=true to lose what is on it")
	}
	return nil
}
