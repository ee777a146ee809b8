package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/sys/unix"
)

// An incremental stream moves a deleted directory to a temporary name in the top directory, and removes it there after its last
// entry. The kernel takes the ID of a nested subvolume among those entries for the number of an inode that is yet to come. If
// none comes, the stream ends without the removal. It also does not always restore the times of the top directory.

// orphanName matches the temporary names: an inode number, a generation and a counter.
var orphanName = regexp.MustCompile(`^o[0-9]+-[0-9]+-[0-9]+$`)

// sendIncrement writes the send stream from one read-only subvolume to another, completed by the commands that the kernel omits.
// Any receiver can apply it.
func sendIncrement(ctx context.Context, w io.Writer, base, subvolume string) error {
	c := &completer{out: w, subvolume: subvolume, orphans: map[string]bool{}}
	if err := streamFrom(ctx, c, "btrfs", "send", "-p", base, subvolume); err != nil {
		return err
	}
	if len(c.pending) > 0 {
		return errors.New("btrfs send has ended within a command")
	}
	return nil
}

// A completer passes on the stream that is written to it, and inserts commands before its end.
type completer struct {
	out       io.Writer
	subvolume string
	begun     bool   // the header has been passed on
	pending   []byte // the start of a command
	// orphans has the entries of the top directory that the stream has given a name like orphanName.
	orphans map[string]bool
}

func (c *completer) Write(p []byte) (int, error) {
	c.pending = append(c.pending, p...)
	done := 0
	if !c.begun && len(c.pending) >= len(btrfsStreamHeader) {
		c.begun = true
		done = len(btrfsStreamHeader)
	}
	for c.begun && len(c.pending)-done >= commandHeaderSize {
		command := c.pending[done:]
		size := commandHeaderSize + int(binary.LittleEndian.Uint32(command))
		if len(command) < size {
			break
		}
		switch kind := binary.LittleEndian.Uint16(command[4:]); kind {
		case cmdRename, cmdRmdir, cmdUnlink:
			if err := c.follow(command[commandHeaderSize:size]); err != nil {
				return 0, err
			}
		case cmdEnd:
			missing, err := c.missingCommands()
			if err != nil {
				return 0, err
			}
			c.pending = slices.Insert(c.pending, done, missing...)
			done += len(missing)
		}
		done += size
	}
	_, err := c.out.Write(c.pending[:done])
	c.pending = append(c.pending[:0], c.pending[done:]...)
	return len(p), err
}

// follow updates the orphans for a command that renames or removes a path.
func (c *completer) follow(encoded []byte) error {
	var attributes streamAttributes
	if err := attributes.parse(encoded); err != nil {
		return err
	}
	delete(c.orphans, string(attributes[attrPath]))
	if to := attributes[attrPathTo]; orphanName.Match(to) {
		c.orphans[string(to)] = true
	}
	return nil
}

// missingCommands removes the orphans that the subvolume does not have itself, and sets the times of its top directory.
func (c *completer) missingCommands() (commands []byte, err error) {
	var s unix.Stat_t
	for _, name := range slices.Sorted(maps.Keys(c.orphans)) {
		err := unix.Lstat(filepath.Join(c.subvolume, name), &s)
		if err == unix.ENOENT || err == nil && (s.Ino == subvolumeInode || s.Ino == placeholderInode) { // no stream has those
			commands = append(commands, newCommand(cmdRmdir, appendAttribute(nil, attrPath, []byte(name)))...)
		} else if err != nil {
			return nil, err
		}
	}
	if err := unix.Lstat(c.subvolume, &s); err != nil {
		return nil, err
	}
	times := appendAttribute(nil, attrPath, nil)
	times = appendTime(times, attrAtime, s.Atim)
	times = appendTime(times, attrMtime, s.Mtim)
	times = appendTime(times, attrCtime, s.Ctim)
	return append(commands, newCommand(cmdUtimes, times)...), nil
}

func appendTime(attributes []byte, attribute uint16, t unix.Timespec) []byte {
	value := binary.LittleEndian.AppendUint64(nil, uint64(t.Sec))
	return appendAttribute(attributes, attribute, binary.LittleEndian.AppendUint32(value, uint32(t.Nsec)))
}

func newCommand(kind uint16, attributes []byte) []byte {
	command := append(make([]byte, commandHeaderSize), attributes...)
	binary.LittleEndian.PutUint16(command[4:], kind)
	sealCommand(command)
	return command
}
