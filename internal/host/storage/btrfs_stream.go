package storage

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// btrfs receive --chroot does not confine a stream by itself. It finds parents and clone sources by their UUID in the whole
// file system, and opens them through a descriptor from before the chroot. It also writes to the device nodes that a stream
// has created. A streamFilter closes these gaps.
//
// A stream of version 1 is a header and a sequence of commands. A command has a 32-bit length, a 16-bit type and a CRC-32C,
// followed by attributes with a 16-bit type and length. All numbers are little-endian.

const (
	btrfsStreamHeader = "btrfs-stream\x00\x01\x00\x00\x00"
	commandHeaderSize = 10
	maxCommandSize    = 64 << 10

	// The commands and attributes of fs/btrfs/send.h that the filter looks at.
	cmdSubvol   = 1
	cmdSnapshot = 2
	cmdMknod    = 5
	cmdSymlink  = 8
	cmdEnd      = 21 // the only later one, UPDATE_EXTENT, stands for omitted data

	attrUUID      = 1
	attrMode      = 5
	attrRdev      = 8
	attrPath      = 15
	attrPathTo    = 16
	attrPathLink  = 17
	attrCloneUUID = 20
	attrClonePath = 22
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A streamFilter makes the streams of one archive safe for btrfs receive --chroot:
//
//   - Each stream creates exactly one subvolume, with a name that the caller chooses.
//   - Subvolumes get random UUIDs, and a stream can refer only to those of the same archive.
//   - Paths are relative and have no "..". Symbolic links cannot leave the chroot.
//   - Device nodes become character device 0:0, which cannot be opened.
//
// It also removes the ACLs that a new inode inherits from its directory, which btrfs receive would leave.
type streamFilter struct {
	hasDefaultACL bool              // in a stream so far
	uuids         map[string][]byte // the replacement of each UUID
}

// copy filters one stream, whose subvolume gets a name.
func (f *streamFilter) copy(w io.Writer, r io.Reader, name string) error {
	in, out := bufio.NewReaderSize(r, maxCommandSize), bufio.NewWriterSize(w, maxCommandSize)
	buffer := make([]byte, commandHeaderSize+maxCommandSize)
	header := buffer[:len(btrfsStreamHeader)]
	if _, err := io.ReadFull(in, header); err != nil {
		return err
	}
	if string(header) != btrfsStreamHeader {
		return errors.New("not a btrfs send stream of version 1")
	}
	if _, err := out.Write(header); err != nil {
		return err
	}
	var filtered []byte
	for first := true; ; first = false {
		kind, attributes, err := readCommand(in, buffer)
		if err != nil {
			return err
		}
		if creates := kind == cmdSubvol || kind == cmdSnapshot; creates != first || kind == 0 || kind > cmdEnd {
			return fmt.Errorf("unexpected btrfs command %d", kind)
		}
		if filtered, err = f.appendCommand(filtered[:0], kind, attributes, name); err != nil {
			return err
		}
		if _, err := out.Write(append(filtered, f.disinherit(kind, attributes)...)); err != nil {
			return err
		}
		if kind == cmdEnd {
			return out.Flush()
		}
	}
}

// disinherit returns the commands that remove the inherited ACLs of the inode that a command creates, if it may have any.
func (f *streamFilter) disinherit(kind uint16, encoded []byte) (commands []byte) {
	creates := cmdMkfile <= kind && kind < cmdSymlink
	var attributes streamAttributes
	if kind != cmdSetXattr && !(creates && f.hasDefaultACL) || attributes.parse(encoded) != nil {
		return nil
	}
	if !creates {
		f.hasDefaultACL = f.hasDefaultACL || string(attributes[attrXattrName]) == defaultACL
		return nil
	}
	for _, acl := range []string{accessACL, defaultACL} { // unlike a removal, an empty value also succeeds if there is none
		empty := appendAttribute(nil, attrPath, attributes[attrPath])
		empty = appendAttribute(empty, attrXattrName, []byte(acl))
		empty = appendAttribute(empty, attrXattrData, nil)
		commands = append(commands, newCommand(cmdSetXattr, empty)...)
	}
	return commands
}

func readCommand(r io.Reader, buffer []byte) (kind uint16, attributes []byte, err error) {
	if _, err := io.ReadFull(r, buffer[:commandHeaderSize]); err != nil {
		return 0, nil, err
	}
	length, sum := binary.LittleEndian.Uint32(buffer), binary.LittleEndian.Uint32(buffer[6:])
	if length > maxCommandSize {
		return 0, nil, fmt.Errorf("btrfs command of %d bytes", length)
	}
	command := buffer[:commandHeaderSize+length]
	if _, err := io.ReadFull(r, command[commandHeaderSize:]); err != nil {
		return 0, nil, err
	}
	if sealCommand(command) != sum {
		return 0, nil, errors.New("checksum mismatch in a btrfs stream")
	}
	return binary.LittleEndian.Uint16(command[4:]), command[commandHeaderSize:], nil
}

// sealCommand sets the length and the checksum of a command, and returns the checksum.
func sealCommand(command []byte) uint32 {
	binary.LittleEndian.PutUint32(command, uint32(len(command)-commandHeaderSize))
	binary.LittleEndian.PutUint32(command[6:], 0)
	sum := ^crc32.Update(^uint32(0), castagnoli, command) // btrfs inverts neither the seed nor the result
	binary.LittleEndian.PutUint32(command[6:], sum)
	return sum
}

// appendCommand appends the filtered command to an empty slice.
func (f *streamFilter) appendCommand(command []byte, kind uint16, attributes []byte, name string) ([]byte, error) {
	command = append(command, 0, 0, 0, 0, byte(kind), byte(kind>>8), 0, 0, 0, 0)
	for len(attributes) > 0 {
		if len(attributes) < 4 || len(attributes)-4 < int(binary.LittleEndian.Uint16(attributes[2:])) {
			return nil, errors.New("truncated attribute in a btrfs stream")
		}
		attribute, end := binary.LittleEndian.Uint16(attributes), 4+int(binary.LittleEndian.Uint16(attributes[2:]))
		value, err := f.filterAttribute(kind, attribute, attributes[4:end], name)
		if err != nil {
			return nil, err
		}
		command = appendAttribute(command, attribute, value)
		attributes = attributes[end:]
	}
	sealCommand(command)
	return command, nil
}

func appendAttribute(command []byte, attribute uint16, value []byte) []byte {
	command = binary.LittleEndian.AppendUint16(command, attribute)
	return append(binary.LittleEndian.AppendUint16(command, uint16(len(value))), value...)
}

func (f *streamFilter) filterAttribute(kind, attribute uint16, value []byte, name string) ([]byte, error) {
	creates := kind == cmdSubvol || kind == cmdSnapshot
	switch {
	case attribute == attrPath && creates:
		return []byte(name), nil
	case attribute == attrUUID && creates:
		replacement := make([]byte, 16)
		rand.Read(replacement)
		f.uuids[string(value)] = replacement
		return replacement, nil
	case attribute == attrCloneUUID:
		if replacement, ok := f.uuids[string(value)]; ok {
			return replacement, nil
		}
		return nil, errors.New("a btrfs stream refers to a subvolume outside the archive")
	case attribute == attrPath, attribute == attrPathTo, attribute == attrClonePath, attribute == attrPathLink && kind != cmdSymlink:
		if path := string(value); path != "" &&
			(!filepath.IsLocal(path) || filepath.Clean(path) != path || unix.ByteSliceToString(value) != path) {
			return nil, fmt.Errorf("the path %.200q leads out of the volume", path)
		}
	case attribute == attrRdev:
		return make([]byte, 8), nil
	case attribute == attrMode && kind == cmdMknod:
		return binary.LittleEndian.AppendUint64(nil, unix.S_IFCHR), nil // a later command sets the permissions
	}
	return value, nil
}
