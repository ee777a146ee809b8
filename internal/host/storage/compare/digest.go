package compare

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// Digest returns a checksum of the names, types, owners, modes and content in a tree. It omits what a copy to another
// host may lose: times, extended attributes, hard links, sockets and device nodes.
func Digest(ctx context.Context, tree Tree) (digest uint64, err error) {
	walker, inspector := newWalker(tree), newInspector(tree, func(int) error { return nil })
	defer walker.close()
	defer inspector.opener.close()
	for {
		tasks, err := nextToDigest(walker)
		if err != nil || len(tasks) == 0 {
			return digest, err
		}
		findings, err := inspector.inspect(ctx, tasks)
		if err != nil {
			return 0, err
		}
		for n, f := range findings {
			e := tasks[n].entry
			if f.err != nil {
				return 0, &os.PathError{Op: "read", Path: e.path(), Err: f.err}
			}
			digest = hashNumbers(digest, e.key, uint64(e.Mode), uint64(e.UID), uint64(e.GID), uint64(e.Size), f.Content)
		}
	}
}

// nextToDigest returns the next batch of entries, which is empty after the last one.
func nextToDigest(w *walker) (tasks []task, err error) {
	for len(tasks) < batchSize {
		e, err := w.next()
		if err != nil || e == nil {
			return tasks, err
		}
		if !e.Placeholder && !e.is(unix.S_IFCHR) && !e.is(unix.S_IFBLK) && !e.is(unix.S_IFSOCK) {
			tasks = append(tasks, task{e, whole(e.Size)})
		}
	}
	return tasks, nil
}
