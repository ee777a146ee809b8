package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"incusd/internal/base/collect"

	"github.com/hashicorp/raft"
)

// This file parses the journal of a format 2 local database, which holds the log entries that are not in raft.db yet.
//
// The journal has a fixed size and consists of records, each of which was synced before the next was written:
//
//	8 bytes   mark: random, and the same in all records of one generation
//	4 bytes   length of the entries
//	4 bytes   CRC-32C of mark, length and entries
//	entries   each is five 8-byte numbers (index, term, type, time in nanoseconds, data length), then its data
//
// Numbers are little-endian. After its entries were moved to raft.db, the next generation overwrote the file from the
// start. Before the end of the log was truncated, the first record header was zeroed. A healthy journal can therefore
// hold a torn record, and after it valid records of earlier generations, including truncated entries.

const (
	journalSize    = 256 << 10
	markLen        = 8
	headerLen      = markLen + 4 + 4
	entryHeaderLen = 5 * 8
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type journalMark [markLen]byte

// A journalRecord is a record with a valid checksum.
type journalRecord struct {
	start, end int // offsets in the file
	mark       journalMark
	entries    []*raft.Log // at least one
}

// parseJournal returns the journal's entries that follow stored, the last index in raft.db. It fails if the journal is
// damaged. Damage to the last record alone looks like a torn write, and drops that record.
func parseJournal(data []byte, stored uint64) ([]*raft.Log, error) {
	if len(data) < journalSize {
		return nil, fmt.Errorf("it is truncated: %d bytes of %d", len(data), journalSize)
	}
	records := scanRecords(data)
	if err := checkFirstRecord(data, records); err != nil {
		return nil, err
	}
	var entries []*raft.Log
	mark, end := journalMark(data), 0
	for _, r := range records {
		switch {
		case r.mark != mark: // an earlier generation
		case r.start == end:
			entries = append(entries, r.entries...)
			end = r.end
		case r.entries[len(r.entries)-1].Index > stored:
			// Otherwise raft.db has this generation, and the hole is a torn write of the next one.
			return nil, fmt.Errorf("the record at byte %d cannot be read, and others follow it", end)
		}
	}
	return slices.DeleteFunc(entries, func(l *raft.Log) bool { return l.Index <= stored }), nil
}

// checkFirstRecord detects damage to the first mark, which would make the current generation look like an earlier one.
// It relies on atomic sector writes: a torn write leaves the headers of the first record and entry either old or new.
func checkFirstRecord(data []byte, records []journalRecord) error {
	const headers = headerLen + entryHeaderLen
	mark := journalMark(data)
	switch {
	case len(records) > 0 && records[0].start == 0:
		return nil
	case len(records) == 0 && [headers]byte(data) == [headers]byte{}:
		return nil // never written
	case !plausibleEntry(data[headerLen:]):
		return errors.New("its first record is overwritten")
	case [headerLen]byte(data) == [headerLen]byte{}:
		return nil // erased
	case mark == journalMark{} || recordBody(data) == nil:
		return errors.New("the header of its first record is damaged")
	}
	// The record is torn, unless its checksum fits another mark: that of another record, or one that differs in a bit.
	marks := collect.Map(records, func(r journalRecord) journalMark { return r.mark })
	for bit := range markLen * 8 {
		flipped := mark
		flipped[bit/8] ^= 1 << (bit % 8)
		marks = append(marks, flipped)
	}
	if slices.ContainsFunc(slices.Compact(marks), func(m journalMark) bool { return checksumFits(data, m) }) {
		return errors.New("the mark of its first record is damaged")
	}
	return nil
}

// scanRecords returns the valid records of all generations, in file order.
func scanRecords(data []byte) (records []journalRecord) {
	for at := 0; at < len(data); {
		rest := data[at:]
		body := recordBody(rest)
		entries := decodeEntries(body)
		if entries == nil || !checksumFits(rest, journalMark(rest)) {
			at++
			continue
		}
		end := at + headerLen + len(body)
		records = append(records, journalRecord{start: at, end: end, mark: journalMark(rest), entries: entries})
		at = end
	}
	return records
}

// recordBody returns the encoded entries of the record at the start of data, or nil if its length is impossible.
func recordBody(data []byte) []byte {
	if len(data) < headerLen {
		return nil
	}
	length := int64(binary.LittleEndian.Uint32(data[markLen:]))
	if length < entryHeaderLen || length > int64(len(data)-headerLen) {
		return nil
	}
	return data[headerLen : headerLen+length]
}

// checksumFits reports whether the record at the start of data is valid with the given mark.
func checksumFits(data []byte, mark journalMark) bool {
	sum := crc32.Checksum(append(mark[:], data[markLen:markLen+4]...), castagnoli)
	return crc32.Update(sum, castagnoli, recordBody(data)) == binary.LittleEndian.Uint32(data[markLen+4:])
}

// The numbers of an entry header.
const (
	fieldIndex = iota
	fieldTerm
	fieldType
	fieldTime
	fieldLength
)

func entryField(data []byte, field int) uint64 { return binary.LittleEndian.Uint64(data[field*8:]) }

// plausibleEntry reports whether data starts with an entry header and has room for that entry.
func plausibleEntry(data []byte) bool {
	return len(data) >= entryHeaderLen && entryField(data, fieldIndex) > 0 &&
		entryField(data, fieldType) <= uint64(raft.LogConfiguration) &&
		entryField(data, fieldLength) <= uint64(len(data)-entryHeaderLen)
}

// decodeEntries returns the entries of a record body, or nil if it is malformed.
func decodeEntries(body []byte) (entries []*raft.Log) {
	for len(body) > 0 {
		if !plausibleEntry(body) {
			return nil
		}
		end := entryHeaderLen + entryField(body, fieldLength)
		l := &raft.Log{
			Index: entryField(body, fieldIndex),
			Term:  entryField(body, fieldTerm),
			Type:  raft.LogType(entryField(body, fieldType)),
			Data:  body[entryHeaderLen:end:end],
		}
		if at := int64(entryField(body, fieldTime)); at != 0 {
			l.AppendedAt = time.Unix(0, at)
		}
		entries = append(entries, l)
		body = body[end:]
	}
	return entries
}
