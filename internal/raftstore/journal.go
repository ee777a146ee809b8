package raftstore

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"incusd/internal/durable"
)

// journalSize is the size of the journal in bytes. The file gets its full size when it is made, and later records
// only overwrite it. So an entry needs no more than one sync.
const journalSize = 256 << 10

func journalFile(dir string) string { return filepath.Join(dir, "journal") }

// journal is the file that has the newest entries of the log, until raft.db takes many of them at once. It consists
// of records. A record has the entries that were written together:
//
//	8 bytes   mark: the same in all valid records, and a new one after each reset
//	4 bytes   length of the entries, as encoded by appendEntry
//	4 bytes   CRC-32C of mark, length and entries
//
// The entries follow. Numbers are little-endian. The journal ends before the first record that is cut off or has
// another mark.
type journal struct {
	file *os.File
	mark [markLen]byte
	// end is where the next record goes.
	end int64
}

const (
	markLen   = 8
	headerLen = markLen + 4 + 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openJournal opens the journal in dir for work, or makes an empty one, and returns the entries in it.
func openJournal(dir string) (*journal, []*raft.Log, error) {
	file, err := os.OpenFile(journalFile(dir), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		file, err = createJournal(journalFile(dir))
	}
	if err != nil {
		return nil, nil, err
	}
	j := &journal{file: file}
	entries, err := j.read()
	if err != nil {
		return nil, nil, errors.Join(err, file.Close())
	}
	if j.end == 0 {
		j.reset()
	}
	return j, entries, nil
}

// readJournal returns the entries in the journal of dir, and changes nothing.
func readJournal(dir string) ([]*raft.Log, error) {
	file, err := os.Open(journalFile(dir))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return (&journal{file: file}).read()
}

// createJournal atomically creates an empty journal and opens it.
func createJournal(path string) (*os.File, error) {
	if err := durable.WriteFile(path, make([]byte, journalSize), 0o600); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// reset empties the journal. On the disk the old records are valid until the next one is written.
func (j *journal) reset() {
	rand.Read(j.mark[:]) // never fails
	j.end = 0
}

// erase empties the journal on the disk, too.
func (j *journal) erase() error {
	if _, err := j.file.WriteAt(make([]byte, headerLen), 0); err != nil {
		return err
	}
	j.reset()
	return unix.Fdatasync(int(j.file.Fd()))
}

// write appends a record and blocks until it is on the disk. fits is false if there was no room, and nothing was
// written.
func (j *journal) write(entries []*raft.Log) (fits bool, err error) {
	record := make([]byte, headerLen, 1024)
	for _, l := range entries {
		if len(record)+len(l.Data) > journalSize {
			return false, nil
		}
		record = appendEntry(record, l)
	}
	if j.end+int64(len(record)) > journalSize {
		return false, nil
	}
	copy(record, j.mark[:])
	binary.LittleEndian.PutUint32(record[markLen:], uint32(len(record)-headerLen))
	binary.LittleEndian.PutUint32(record[markLen+4:], checksum(record))
	if _, err := j.file.WriteAt(record, j.end); err != nil {
		return true, err
	}
	if err := unix.Fdatasync(int(j.file.Fd())); err != nil {
		return true, err
	}
	j.end += int64(len(record))
	return true, nil
}

// checksum returns the checksum of a whole record.
func checksum(record []byte) uint32 {
	sum := crc32.Checksum(record[:markLen+4], castagnoli)
	return crc32.Update(sum, castagnoli, record[headerLen:])
}

// read returns the entries of all valid records. A damaged record at the end was being written when the power failed,
// and nothing has relied on it. A damaged record before valid ones makes read fail.
func (j *journal) read() ([]*raft.Log, error) {
	data, err := io.ReadAll(io.NewSectionReader(j.file, 0, journalSize))
	if err != nil {
		return nil, err
	}
	if len(data) < journalSize {
		return nil, damaged("%s is cut off: %d bytes of %d", j.file.Name(), len(data), journalSize)
	}
	copy(j.mark[:], data)
	if j.mark == [markLen]byte{} {
		return nil, nil // erased
	}
	var entries []*raft.Log
	rest := data
	for {
		record := firstRecord(rest, j.mark)
		if record == nil {
			break
		}
		found, err := decodeEntries(record[headerLen:])
		if err != nil {
			return nil, damaged("%s: %v", j.file.Name(), err)
		}
		entries = append(entries, found...)
		rest = rest[len(record):]
		j.end += int64(len(record))
	}
	for at := 1; at < len(rest); at++ {
		next := bytes.Index(rest[at:], j.mark[:])
		if next < 0 {
			break
		}
		at += next
		if firstRecord(rest[at:], j.mark) != nil {
			return nil, damaged("%s: the record at byte %d cannot be read, and others follow it", j.file.Name(), j.end)
		}
	}
	return entries, nil
}

// firstRecord returns the record that data begins with; nil if there is no valid one.
func firstRecord(data []byte, mark [markLen]byte) []byte {
	if len(data) < headerLen || [markLen]byte(data) != mark {
		return nil
	}
	length := int64(binary.LittleEndian.Uint32(data[markLen:]))
	if length == 0 || length > int64(len(data)-headerLen) {
		return nil
	}
	record := data[:headerLen+length]
	if binary.LittleEndian.Uint32(record[markLen+4:]) != checksum(record) {
		return nil
	}
	return record
}

func decodeEntries(body []byte) (entries []*raft.Log, err error) {
	for len(body) > 0 {
		var l *raft.Log
		if l, body, err = nextEntry(body); err != nil {
			return nil, err
		}
		entries = append(entries, l)
	}
	return entries, nil
}

// appendEntry encodes an entry: five numbers of 8 bytes (index, term, type, time in nanoseconds, length
// of the data), and the data. Entries have no extensions here.
func appendEntry(to []byte, l *raft.Log) []byte {
	var at int64
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	for _, n := range []uint64{l.Index, l.Term, uint64(l.Type), uint64(at), uint64(len(l.Data))} {
		to = binary.LittleEndian.AppendUint64(to, n)
	}
	return append(to, l.Data...)
}

// nextEntry decodes the first entry of data, and returns the rest.
func nextEntry(data []byte) (*raft.Log, []byte, error) {
	const fixed = 5 * 8
	if len(data) < fixed {
		return nil, nil, errors.New("an entry is cut off")
	}
	number := func(i int) uint64 { return binary.LittleEndian.Uint64(data[i*8:]) }
	l := &raft.Log{Index: number(0), Term: number(1), Type: raft.LogType(number(2))}
	if at := int64(number(3)); at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	length, data := number(4), data[fixed:]
	if length > uint64(len(data)) {
		return nil, nil, errors.New("an entry is cut off")
	}
	l.Data = data[:length:length]
	return l, data[length:], nil
}
