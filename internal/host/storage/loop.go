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

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/shared/textfmt"
)

const (
	mebibyte = 1 << 20
	gibibyte = 1 << 30
	// minLoop is the smallest useful size of a loop file.
	minLoop = 128 * mebibyte
	// loopOverhead is the most that mkfs writes to a loop file.
	loopOverhead = 64 * mebibyte
)

// loopFile returns the path of the pool's loop file.
func (h host) loopFile(p Pool) string { return filepath.Join(h.dir, "disks", p.Name+".img") }

// isLoop reports whether the pool is in a loop file in the state directory.
func (h host) isLoop(p Pool) bool {
	return p.Config["source"] == "" || resolve(p.Config["source"]) == resolve(h.loopFile(p))
}

// checkLoop reports why createLoop would fail.
func (h host) checkLoop(p Pool) error {
	if _, err := os.Lstat(h.loopFile(p)); err == nil {
		return api.Errorf(api.Conflict, "The loop file '%s' already exists", h.loopFile(p)).
			WithHint("move it away, or choose another name for the pool; " + recoverHint)
	}
	size, err := h.loopSize(p)
	if err != nil {
		return err
	}
	if size < minLoop {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: a loop file needs at least %d MiB", "size", minLoop/mebibyte)
	}
	available, err := freeSpace(h.dir)
	if err != nil {
		return err
	}
	if available < loopOverhead {
		return fmt.Errorf("%d MiB are free at %s, a new file system takes %d MiB: %w", available/mebibyte, h.dir, loopOverhead/mebibyte,
			syscall.ENOSPC)
	}
	return nil
}

// loopSize returns the configured size of the pool's loop file, or a fifth of the free space within 5 to 30 GiB.
func (h host) loopSize(p Pool) (uint64, error) {
	if text := p.Config["size"]; text != "" {
		return ParseSize(text)
	}
	available, err := freeSpace(h.dir)
	if err != nil {
		return 0, err
	}
	return min(max(available/5/gibibyte, 5), 30) * gibibyte, nil
}

// createLoop creates the sparse loop file.
func (h host) createLoop(p Pool) (size uint64, err error) {
	if size, err = h.loopSize(p); err != nil {
		return 0, err
	}
	if err := os.MkdirAll(filepath.Dir(h.loopFile(p)), 0o700); err != nil {
		return 0, err
	}
	file, err := os.OpenFile(h.loopMarker(p), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return 0, err
	}
	if err := errors.Join(file.Truncate(int64(size)), file.Sync(), file.Close()); err != nil {
		return 0, err
	}
	if err := os.Link(h.loopMarker(p), h.loopFile(p)); errors.Is(err, fs.ErrExist) {
		return 0, h.checkLoop(p)
	} else if err != nil {
		return 0, err
	}
	return size, durable.Sync(filepath.Dir(h.loopFile(p)))
}

// loopMarker returns the hard link that marks the loop file as the pool's; mkfs would overwrite a marker inside the
// file. The link is created first and removed last, so ownership is known after any crash.
func (h host) loopMarker(p Pool) string { return stagingPath(filepath.Dir(h.loopFile(p)), p) }

// ownsLoop reports whether the loop file is the pool's.
func (h host) ownsLoop(p Pool) (bool, error) {
	var infos []fs.FileInfo
	for _, path := range []string{h.loopFile(p), h.loopMarker(p)} {
		info, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			return false, nil
		} else if err != nil {
			return false, err
		}
		infos = append(infos, info)
	}
	return os.SameFile(infos[0], infos[1]), nil
}

// removeLoop detaches and removes the loop file if it is the pool's.
func (h host) removeLoop(ctx context.Context, p Pool) (kept string, err error) {
	owned, err := h.ownsLoop(p)
	if err != nil {
		return "", err
	}
	if owned {
		if err := h.detachLoop(ctx, p); err != nil {
			return "", err
		}
		if err := removeFile(h.loopFile(p)); err != nil {
			return "", err
		}
	} else if _, err := os.Lstat(h.loopFile(p)); err == nil {
		kept = fmt.Sprintf("the loop file '%s' does not belong to the pool", h.loopFile(p))
	}
	return kept, removeFile(h.loopMarker(p))
}

// growLoop grows the loop file and its device if the size has changed, and calls use to grow the contents. device is ""
// if the file is not attached. If use fails, the previous size is restored.
func (h host) growLoop(ctx context.Context, before, next Pool, use func(device string) error) error {
	text := next.Config["size"]
	if !h.isLoop(next) || text == "" || text == before.Config["size"] {
		return nil
	}
	size, err := ParseSize(text)
	if err != nil {
		return err
	}
	file := h.loopFile(next)
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	recorded, _ := sizeOf(before.Config, "size")
	switch current := uint64(info.Size()); {
	case current == size && recorded >= size: // otherwise an interrupted resize may have grown only the file
		return nil
	case current > size:
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: the pool has %s and cannot shrink", "size",
			textfmt.ExactSize(current))
	}
	err = h.resizeLoop(ctx, next, int64(size), use)
	if err != nil && !interrupted(err) { // an interrupted tool may have used the new space
		same := func(string) error { return nil }
		return errors.Join(err, h.resizeLoop(context.WithoutCancel(ctx), next, info.Size(), same))
	}
	return err
}

func (h host) resizeLoop(ctx context.Context, p Pool, size int64, use func(device string) error) error {
	file := h.loopFile(p)
	if err := truncateSynced(file, size); err != nil {
		return err
	}
	device, err := loopDevice(file)
	if err != nil {
		return err
	}
	if device != "" {
		if _, err := h.run(ctx, "losetup", "--set-capacity", device); err != nil {
			return err
		}
	}
	return use(device)
}

// chosenSize returns the key "size" for a new loop file, unless the user has set it.
func chosenSize(p Pool, size uint64) map[string]string {
	if p.Config["size"] != "" {
		return map[string]string{}
	}
	return map[string]string{"size": textfmt.ExactSize(size)}
}

// loopDevice returns the loop device of a file, or "" if it has none.
func loopDevice(file string) (string, error) {
	devices, err := os.ReadDir("/sys/block")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	resolved := resolve(file) // the kernel reports the resolved path
	for _, device := range devices {
		switch has, err := os.ReadFile("/sys/block/" + device.Name() + "/loop/backing_file"); {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENODEV): // not an attached loop device, or no longer
		case err != nil:
			return "", err
		case string(has) == resolved+"\n" && !hasOtherFile("/dev/"+device.Name(), file):
			return "/dev/" + device.Name(), nil
		}
	}
	return "", nil
}

// hasOtherFile reports whether a loop device certainly belongs to another file. One in another mount namespace can have the same path.
func hasOtherFile(device, file string) bool {
	loop, err := os.Open(device)
	if err != nil {
		return false
	}
	defer loop.Close()
	var stat unix.Stat_t
	status, err := unix.IoctlLoopGetStatus64(int(loop.Fd()))
	return err == nil && unix.Stat(file, &stat) == nil && (status.Inode != stat.Ino || status.Device != stat.Dev)
}

// serializeLosetup runs one losetup at a time, because two could pick the same free device.
func serializeLosetup(run runner) runner {
	var loops sync.Mutex
	return func(ctx context.Context, name string, args ...string) (string, error) {
		if name == "losetup" {
			loops.Lock()
			defer loops.Unlock()
		}
		return run(ctx, name, args...)
	}
}

// attachLoop attaches the pool's loop file, unless it is attached, and returns its device.
func (h host) attachLoop(ctx context.Context, p Pool) (string, error) {
	if device, err := loopDevice(h.loopFile(p)); err != nil || device != "" {
		return device, err
	}
	if _, err := h.run(ctx, "losetup", "--find", h.loopFile(p)); err != nil {
		return "", err
	}
	return loopDevice(h.loopFile(p))
}

// detachLoop detaches the pool's loop file if it is attached.
func (h host) detachLoop(ctx context.Context, p Pool) error {
	device, err := loopDevice(h.loopFile(p))
	if err != nil || device == "" {
		return err
	}
	// A device that an unmount is releasing could be given to another file at any moment. An open descriptor delays that.
	if held, err := os.Open(device); err == nil {
		defer held.Close()
	}
	if now, err := loopDevice(h.loopFile(p)); err != nil || now != device {
		return err
	}
	if _, err = h.run(ctx, "losetup", "--detach", device); err != nil {
		if now, unknown := loopDevice(h.loopFile(p)); unknown == nil && now == "" { // its release had already begun
			return nil
		}
	}
	return err
}
