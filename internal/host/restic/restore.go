package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/shared/bounded"
)

// Restore fills a directory, which may already contain empty directories, and gives it the owner, mode, time and attributes of
// the snapshot's directory. It obeys the reserve.Guard of ctx, and does not sync. Nothing else may write to the directory. After
// a failure, which a concurrent Prune can cause, the caller must discard its content.
//
// Like an import, it drops device nodes other than overlayfs whiteouts.
func (c *Client) Restore(ctx context.Context, r Repository, to Restore) error {
	name, err := locate(to.ID, to.Path)
	if err != nil {
		return err
	}
	top, err := c.directory(ctx, r, to.ID, name)
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(to.Dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir) // restic would replace a link, and create a missing directory
	}
	if err != nil {
		return api.AsError(err)
	}
	cmd := command{kind: bulk, target: dir, guard: reserve.FromContext(ctx)}
	cmd.args = []string{"restore", "--json", "--no-lock", "--sparse", fmt.Sprint("--verify=", to.Verify), to.ID + ":" + name}
	cmd.onLine = func(line []byte) error {
		var status struct {
			Done  int64 `json:"bytes_restored"`
			Total int64 `json:"total_bytes"`
		}
		if bounded.Unmarshal(line, &status, bounded.Small) == nil {
			to.Progress.report(status.Done, status.Total)
		}
		return nil
	}
	cmd.onWarning = func(message string) error { return restoreError(r, message) }
	if err := cmd.guard.Check(0); err != nil {
		return err
	}
	if err := c.run(ctx, r, cmd); err != nil {
		return err
	}
	if err := cmp.Or(walk(ctx, dir, "", dropDevice), top.apply(dir), cmd.guard.Check(0)); err != nil {
		return cmp.Or(ctx.Err(), error(api.AsError(err)))
	}
	return nil
}

// restoreError ends a restore at the first file that fails.
func restoreError(r Repository, message string) error {
	cause, isFileError := strings.CutPrefix(message, fileError)
	switch {
	case !isFileError:
		return nil
	case isFull.MatchString(cause):
		return api.Errorf(api.DiskFull, "The restored files don't fit: %s", clean(r, cause)).
			WithHint("use a larger volume, or free some space in its pool")
	case isDamaged.MatchString(cause):
		return damaged(r, cause)
	}
	return api.Errorf(api.Unavailable, "Cannot restore a file: %s", clean(r, cause)).
		WithHint("try again if the repository was being pruned; otherwise check it with incus backup verify, and check the pool")
}

// directory returns the entry of a directory with its attributes. restic restores only what is below it.
func (c *Client) directory(ctx context.Context, r Repository, id, name string) (storedNode, error) {
	var tree struct{ Nodes []storedNode }
	args := []string{"cat", "tree", "--no-lock", id + ":" + path.Dir(name)}
	if err := c.query(ctx, r, command{kind: lookup, args: args, onWarning: readWarning(id, name)}, &tree); err != nil {
		return storedNode{}, err
	}
	i := slices.IndexFunc(tree.Nodes, func(n storedNode) bool {
		unquoted, _ := strconv.Unquote(`"` + n.Name + `"`)
		return unquoted == path.Base(name)
	})
	switch {
	case i < 0:
		return storedNode{}, noFile(name)
	case tree.Nodes[i].Type != "dir":
		return storedNode{}, api.Errorf(api.BadRequest, "%.200q isn't a directory", name).WithHint("name a directory")
	}
	return tree.Nodes[i], nil
}

// apply sets the metadata of a directory. As restic does, it skips what the file system lacks, and what only root may set.
func (n storedNode) apply(dir string) error {
	errs := []error{os.Chown(dir, int(n.UID), int(n.GID))}
	for _, attribute := range n.Attributes {
		errs = append(errs, os.NewSyscallError("set "+attribute.Name, unix.Setxattr(dir, attribute.Name, attribute.Value, 0)))
	}
	stamp := unix.Timespec{Sec: n.Mtime.Unix(), Nsec: int64(n.Mtime.Nanosecond())}
	errs = append(errs, os.Chmod(dir, n.Mode), unix.UtimesNano(dir, []unix.Timespec{stamp, stamp}))
	return cmp.Or(slices.DeleteFunc(errs, func(err error) bool {
		return errors.Is(err, unix.ENOTSUP) || os.Geteuid() != 0 && errors.Is(err, os.ErrPermission)
	})...)
}

// dropDevice deletes a device node, and keeps the time of its directory.
func dropDevice(dir int, entry fs.DirEntry) error {
	if entry.Type()&fs.ModeDevice == 0 {
		return nil
	}
	var node, parent unix.Stat_t
	if err := cmp.Or(unix.Fstatat(dir, entry.Name(), &node, unix.AT_SYMLINK_NOFOLLOW), unix.Fstat(dir, &parent)); err != nil {
		return err
	}
	if node.Mode&unix.S_IFMT == unix.S_IFCHR && node.Rdev == 0 {
		return nil
	}
	return cmp.Or(unix.Unlinkat(dir, entry.Name(), 0), unix.UtimesNanoAt(dir, ".", []unix.Timespec{parent.Atim, parent.Mtim}, 0))
}
