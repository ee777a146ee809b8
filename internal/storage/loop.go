package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"incusd/api"
	"incusd/internal/durable"
)

const (
	mebibyte = 1 << 20
	gibibyte = 1 << 30
	// minLoop is the smallest size of a loop file, in bytes. A smaller file system is of no use.
	minLoop = 128 * mebibyte
	// loopOverhead is the most that a new file system writes at once, in bytes.
	loopOverhead = 64 * mebibyte
)

// checkLoop refuses a loop file that cannot be made.
func (at place) checkLoop(p Pool) error {
	if _, err := os.Lstat(at.loopFile(p)); err == nil {
		return api.Errorf(api.Conflict, "The loop file '%s' is there already", at.loopFile(p)).WithHint("move it away, or choose another name for the pool")
	}
	size, err := at.loopSize(p)
	if err != nil {
		return err
	}
	if size < minLoop {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: a loop file needs at least %d MiB", "size", minLoop/mebibyte)
	}
	left, err := free(at.dir)
	if err != nil {
		return err
	}
	if left < loopOverhead {
		return fmt.Errorf("%d MiB are free at %s, a new file system takes %d MiB: %w", left/mebibyte, at.dir, loopOverhead/mebibyte, syscall.ENOSPC)
	}
	return nil
}

// loopSize returns the size of the pool's loop file in bytes. That is the value of the key size, or a fifth of the free
// space, but at least 5 and at most 30 GiB.
func (at place) loopSize(p Pool) (uint64, error) {
	if text := p.Config["size"]; text != "" {
		return ParseSize(text)
	}
	left, err := free(at.dir)
	if err != nil {
		return 0, err
	}
	return min(max(left/5/gibibyte, 5), 30) * gibibyte, nil
}

// createLoop makes the loop file. The file takes space on the disk only as data are written to it.
func (at place) createLoop(p Pool) (size uint64, err error) {
	if size, err = at.loopSize(p); err != nil {
		return 0, err
	}
	if err := os.MkdirAll(filepath.Dir(at.loopFile(p)), 0o700); err != nil {
		return 0, err
	}
	file, err := os.OpenFile(at.loopMark(p), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return 0, err
	}
	if err := errors.Join(file.Truncate(int64(size)), file.Sync(), file.Close()); err != nil {
		return 0, err
	}
	if err := os.Link(at.loopMark(p), at.loopFile(p)); errors.Is(err, fs.ErrExist) {
		return 0, at.checkLoop(p)
	} else if err != nil {
		return 0, err
	}
	return size, durable.Sync(filepath.Dir(at.loopFile(p)))
}

// loopMark returns the second name of the pool's loop file, which has the pool's key. The file gets this name first and
// loses it last. So a file with both names is the pool's, wherever a crash was and whatever was put in its place. A
// mark inside the file would be overwritten by mkfs.
func (at place) loopMark(p Pool) string { return draft(filepath.Dir(at.loopFile(p)), p) }

// ownsLoop reports whether the loop file is the pool's.
func (at place) ownsLoop(p Pool) bool {
	file, err := os.Lstat(at.loopFile(p))
	mark, err2 := os.Lstat(at.loopMark(p))
	return err == nil && err2 == nil && os.SameFile(file, mark)
}

// removeLoop releases the loop device and removes the file, if the file is the pool's.
func (at place) removeLoop(ctx context.Context, run runner, p Pool) (kept string, err error) {
	if at.ownsLoop(p) {
		if err := at.detachLoop(ctx, run, p); err != nil {
			return "", err
		}
		if err := removeFile(at.loopFile(p)); err != nil {
			return "", err
		}
	} else if _, err := os.Lstat(at.loopFile(p)); err == nil {
		kept = fmt.Sprintf("the loop file '%s' isn't the pool's: it was there before, or was put there later", at.loopFile(p))
	}
	return kept, removeFile(at.loopMark(p))
}

// growLoop makes the loop file and its loop device as large as next says, if that is a change. Then it calls use to
// make the file system as large. device is "" if the file has no loop device. If use fails, the file gets its former
// size back.
func (at place) growLoop(ctx context.Context, run runner, before, next Pool, use func(device string) error) error {
	text := next.Config["size"]
	if !at.isLoop(next) || text == "" || text == before.Config["size"] {
		return nil
	}
	size, err := ParseSize(text)
	if err != nil {
		return err
	}
	file := at.loopFile(next)
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	recorded, _ := sizeOf(before.Config, "size")
	switch had := uint64(info.Size()); {
	case had == size && recorded >= size: // otherwise an interrupted resize may have grown only the file
		return nil
	case had > size:
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: the pool has %s and cannot shrink", "size", FormatSize(had))
	}
	err = at.resizeLoop(ctx, run, next, int64(size), use)
	if err != nil && !interrupted(err) { // an interrupted tool may have used the new space
		same := func(string) error { return nil }
		return errors.Join(err, at.resizeLoop(context.WithoutCancel(ctx), run, next, info.Size(), same))
	}
	return err
}

func (at place) resizeLoop(ctx context.Context, run runner, p Pool, size int64, use func(device string) error) error {
	file := at.loopFile(p)
	if err := truncateSynced(file, size); err != nil {
		return err
	}
	device, err := loopDevice(file)
	if err != nil {
		return err
	}
	if device != "" {
		if _, err := run(ctx, "losetup", "--set-capacity", device); err != nil {
			return err
		}
	}
	return use(device)
}

// chosenSize returns the key size for a pool in a new loop file, unless the user has set it.
func chosenSize(p Pool, size uint64) map[string]string {
	if p.Config["size"] != "" {
		return map[string]string{}
	}
	return map[string]string{"size": FormatSize(size)}
}

// loopDevice returns the loop device of a file, or "" if it has none.
func loopDevice(file string) (string, error) {
	backing, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return "", err
	}
	real := resolve(file) // the kernel has the path without symbolic links
	for _, name := range backing {
		if has, err := os.ReadFile(name); err == nil && string(has) == real+"\n" {
			return "/dev/" + filepath.Base(filepath.Dir(filepath.Dir(name))), nil
		}
	}
	return "", nil
}

// oneLoopAtATime makes a runner that runs one losetup at a time. Two that look for a free device could find the same
// one.
func oneLoopAtATime(run runner) runner {
	var loops sync.Mutex
	return func(ctx context.Context, name string, args ...string) (string, error) {
		if name == "losetup" {
			loops.Lock()
			defer loops.Unlock()
		}
		return run(ctx, name, args...)
	}
}

// detachLoop releases the loop device of the pool's file.
func (at place) detachLoop(ctx context.Context, run runner, p Pool) error {
	device, err := loopDevice(at.loopFile(p))
	if err != nil || device == "" {
		return err
	}
	_, err = run(ctx, "losetup", "--detach", device)
	return err
}

// attachLoop makes a loop device for the pool's file, and returns its path.
func (at place) attachLoop(ctx context.Context, run runner, p Pool) (string, error) {
	if device, err := loopDevice(at.loopFile(p)); err != nil || device != "" {
		return device, err
	}
	if _, err := run(ctx, "losetup", "--find", at.loopFile(p)); err != nil {
		return "", err
	}
	return loopDevice(at.loopFile(p))
}
