package instances

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// Logs has the LXC logs, console logs and recorded command output of this member's instances.
type Logs struct{ *host }

// outputDir is the directory in an instance's root volume with the recorded output of commands.
const outputDir = "exec-output"

// Log returns LXC's log of an instance's last run; nothing if it never ran.
func (l Logs) Log(i *state.Instance) ([]byte, error) { return l.cfg.Runtime.Log(i.ID) }

// Record creates the file for one output stream of a command. name is the one that the protocol defines.
func (l Logs) Record(ctx context.Context, i *state.Instance, name string) (io.WriteCloser, error) {
	root, err := l.openRoot(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := root.Mkdir(outputDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return root.OpenFile(path.Join(outputDir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// Recorded lists the files that Record has created.
func (l Logs) Recorded(ctx context.Context, i *state.Instance) ([]string, error) {
	root, err := l.openRoot(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	names, err := listFiles(root, outputDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, api.Errorf(api.NotFound, "Instance %q has no recorded command output", i.Name)
	}
	return names, err
}

// listFiles lists the regular files of a directory.
func listFiles(root *os.Root, dir string) ([]string, error) {
	entries, err := fs.ReadDir(root.FS(), dir)
	names := []string{}
	for _, entry := range entries {
		if entry.Type().IsRegular() {
			names = append(names, entry.Name())
		}
	}
	slices.Sort(names)
	return names, err
}

// OpenRecorded opens a file that Record has created.
func (l Logs) OpenRecorded(ctx context.Context, i *state.Instance, name string) (io.ReadSeekCloser, error) {
	var opened *os.File
	err := l.withRecorded(ctx, i, name, func(root *os.Root, file string) (err error) {
		opened, err = root.Open(file)
		return err
	})
	return opened, err
}

// DeleteRecorded deletes a file that Record has created.
func (l Logs) DeleteRecorded(ctx context.Context, i *state.Instance, name string) error {
	return l.withRecorded(ctx, i, name, (*os.Root).Remove)
}

func (l Logs) withRecorded(ctx context.Context, i *state.Instance, name string, do func(root *os.Root, file string) error) error {
	missing := api.Errorf(api.NotFound, "Exec record-output file %q not found", name)
	if !strings.HasPrefix(name, "exec_") || strings.Contains(name, "/") {
		return missing
	}
	root, err := l.openRoot(ctx, i.ID)
	if err != nil {
		return err
	}
	defer root.Close()
	if err = do(root, path.Join(outputDir, name)); errors.Is(err, fs.ErrNotExist) {
		return missing
	}
	return err
}

// FollowConsoleLog returns the last lines of the ConsoleLog, or all if lines is negative, and then the new output until the
// container exits.
func (l Logs) FollowConsoleLog(i *state.Instance, lines int) (io.ReadCloser, error) {
	return l.cfg.Runtime.FollowConsoleLog(i.ID, lines)
}

// ConsoleLog returns an instance's console output since its last start; that of an application container includes earlier runs.
func (l Logs) ConsoleLog(i *state.Instance) ([]byte, error) {
	return l.cfg.Runtime.ConsoleLog(i.ID)
}

// ClearConsoleLog empties the console log.
func (l Logs) ClearConsoleLog(i *state.Instance) error {
	err := l.cfg.Runtime.ClearConsoleLog(i.ID)
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "The instance has no console log")
	}
	return err
}
