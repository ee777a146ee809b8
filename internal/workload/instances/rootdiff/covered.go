package rootdiff

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"incusd/internal/host/archive"
)

// A disk covers the files that the root disk has at its path. They are obsolete originals if the disk was filled from them, and
// otherwise possibly the only copy.

// copiedAttribute is the extended attribute of a directory that was copied into a volume. It has the volume's ID and the time.
const copiedAttribute = "user.incus.copied"

// maxComparedSize is the size of the largest covered file whose content is compared, in bytes. The container may be down meanwhile.
const maxComparedSize = 1 << 20

// A Disk is a directory or a file that is mounted over the root disk.
type Disk struct {
	Name, Path string
	// VolumeID is empty unless the disk is a whole custom volume.
	VolumeID string
	// AwaitsCopy says that the volume is empty, and is about to be filled with the files that it covers.
	AwaitsCopy bool
	// Read calls visit with the disk's source, which is the entry top of root. It does not if the source has no files, as a tmpfs.
	Read func(ctx context.Context, visit func(root *os.Root, top string)) error
}

// MarkCopied records that a directory of a root volume has just been copied into a volume. It ignores a failure, because Compare
// then reads the volume.
func MarkCopied(rootDir, dir, volumeID string) {
	if f := openDir(rootDir, dir); f != nil {
		defer f.Close()
		_ = syscall.Setxattr(procPath(f), copiedAttribute, []byte(volumeID+" "+time.Now().Format(time.RFC3339Nano)), 0)
	}
}

// copyTime returns the time of MarkCopied for a disk; the zero time if there is none.
func copyTime(rootDir string, disk Disk) time.Time {
	f := openDir(rootDir, disk.Path)
	if f == nil {
		return time.Time{}
	}
	defer f.Close()
	value := make([]byte, 128)
	n, err := syscall.Getxattr(procPath(f), copiedAttribute, value)
	if err != nil {
		return time.Time{}
	}
	copied, _ := time.Parse(time.RFC3339Nano, strings.TrimPrefix(string(value[:n]), disk.VolumeID+" ")) // fails for another volume
	return copied
}

// procPath returns a path of an open file that no container can redirect.
func procPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// openDir opens a directory of a root volume; nil if there is none.
func openDir(rootDir, dir string) *os.File {
	rootfs := filepath.Join(rootDir, "rootfs")
	root, err := os.OpenRoot(rootfs)
	if err != nil {
		return nil
	}
	defer root.Close()
	f, _ := root.OpenFile("."+archive.Resolve(rootfs, dir), syscall.O_DIRECTORY, 0)
	return f
}

// A cover is a disk with the covered data that are not known to have been copied to it.
type cover struct {
	Disk
	copied time.Time
	files  []file
}

// addCovered adds a file to its cover if it looks like data. It works on a copy of the comparison.
func (c comparison) addCovered(cover *cover, f file) {
	c.HasDataDisk = false // the file was written before the disk was attached
	switch {
	case cover.AwaitsCopy, !f.modified.After(cover.copied), len(cover.files) == maxChanges:
	case f.size == 0: // a link, or the mount point of a file
	case c.mayBeOfFormerImage(f) && c.changeOfOldFile(f).Reason == "": // also in a VOLUME
	case c.classify(f).Reason != "":
		cover.files = append(cover.files, f)
	}
}

// A copyState describes the file that a disk has in the place of a covered one.
type copyState int

const (
	copyMissing copyState = iota
	copyOlder
	copyEqual
	copyNewer
)

// compareCovered records the covered files that differ from the disk's. If the disk has some of them, it probably began as a copy,
// from which the program has deleted the others.
func (c *comparison) compareCovered(ctx context.Context, cover *cover) error {
	if len(cover.files) == 0 {
		return nil
	}
	states := make([]copyState, len(cover.files))
	isCopy := false
	err := cover.Read(ctx, func(root *os.Root, top string) {
		for n, f := range cover.files {
			states[n] = c.stateOfCopy(ctx, f, root, top+strings.TrimPrefix(f.name, cover.Path))
			isCopy = isCopy || states[n] != copyMissing
		}
	})
	if err != nil {
		return fmt.Errorf("read the disk %q: %w", cover.Name, err)
	}
	for n, f := range cover.files {
		change := Change{Path: cover.Path, Covered: true}
		switch state := states[n]; {
		case state == copyEqual:
			continue
		case state == copyOlder:
			change.Reason = fmt.Sprintf("the disk %q hides %.200q, and has an older version", cover.Name, f.name)
		case state == copyMissing && (f.pushed || !isCopy):
			change.Reason = fmt.Sprintf("the disk %q hides %.200q, and has no copy", cover.Name, f.name)
		}
		c.record(change)
	}
	return nil
}

// stateOfCopy compares a covered file with the entry name of a disk's root.
func (c *comparison) stateOfCopy(ctx context.Context, f file, root *os.Root, name string) copyState {
	info, err := root.Lstat(name)
	switch {
	case err != nil:
		return copyMissing
	case info.Size() == f.size && info.ModTime().Equal(f.modified), f.size <= maxComparedSize && hasCopy(ctx, c.rootDir, f.name, root, name):
		return copyEqual
	case info.ModTime().Unix() < f.modified.Unix(): // an archive may have only seconds
		return copyOlder
	}
	return copyNewer
}
