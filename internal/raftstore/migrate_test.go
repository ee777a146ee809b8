package raftstore

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/testenv/memory"
	"incusd/internal/testenv/powerloss"
	"incusd/internal/testenv/property"
)

func check(t interface{ Fatal(...any) }, errs ...error) {
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// describeLog returns the term, index and size of each entry in a log.
func describeLog(t interface{ Fatal(...any) }, log raft.LogStore) (all []string) {
	first, err1 := log.FirstIndex()
	last, err2 := log.LastIndex()
	check(t, err1, err2)
	for i := first; i > 0 && i <= last; i++ {
		var l raft.Log
		check(t, log.GetLog(i, &l))
		all = append(all, fmt.Sprintf("%d.%d %d", l.Term, l.Index, len(l.Data)))
	}
	return all
}

// A format2Log models the writer of format 2: a journal in front of raft.db.
type format2Log struct {
	db      *raft.InmemStore
	journal []byte
	pending []*raft.Log // entries that are only in the journal
	mark    journalMark
	offsets []int // of each record with the current mark, and of their end
	term    uint64
}

func newFormat2Log() *format2Log {
	f := &format2Log{db: raft.NewInmemStore(), journal: make([]byte, journalSize), term: 1}
	f.flush()
	return f
}

func (f *format2Log) last() uint64 {
	last, _ := f.db.LastIndex()
	return last + uint64(len(f.pending))
}

// flush moves the pending entries to raft.db and starts a new generation. The journal file is not changed.
func (f *format2Log) flush() {
	f.db.StoreLogs(f.pending)
	f.pending, f.offsets = nil, []int{0}
	rand.Read(f.mark[:])
}

// append stores count entries of the given size, one per record.
func (f *format2Log) append(count, size int) {
	for range count {
		if len(f.pending) == 256 {
			f.flush()
		}
		l := &raft.Log{Index: f.last() + 1, Term: f.term, Data: bytes.Repeat([]byte{'a' + byte(f.last()%26)}, size)}
		f.pending = append(f.pending, l)
		var body []byte
		for _, n := range []uint64{l.Index, l.Term, uint64(l.Type), 0, uint64(size)} {
			body = binary.LittleEndian.AppendUint64(body, n)
		}
		body = append(body, l.Data...)
		header := binary.LittleEndian.AppendUint32(slices.Clone(f.mark[:]), uint32(len(body)))
		sum := crc32.Checksum(slices.Concat(header, body), castagnoli)
		record, end := slices.Concat(binary.LittleEndian.AppendUint32(header, sum), body), f.offsets[len(f.offsets)-1]
		if end+len(record) > journalSize {
			f.flush()
			continue
		}
		f.offsets = append(f.offsets, end+copy(f.journal[end:], record))
	}
}

// truncate deletes the entries from an index on, as a new leader does. Only the first record header is erased.
func (f *format2Log) truncate(from uint64) {
	f.flush()
	clear(f.journal[:headerLen])
	f.db.DeleteRange(from, f.last())
	f.term++
}

// create writes the local database as a killed process leaves it, and returns its directory. The journal is not synced.
func (f *format2Log) create(t testing.TB, parent string) string {
	dir := filepath.Join(parent, "replica")
	check(t, os.Mkdir(dir, 0o700))
	db, err := openFileLog(logFile(dir), writeOptions())
	check(t, err)
	logs := make([]*raft.Log, f.last()-uint64(len(f.pending)))
	for i := range logs {
		logs[i] = new(raft.Log)
		check(t, f.db.GetLog(uint64(i+1), logs[i]))
	}
	check(t, db.StoreLogs(logs), db.SetUint64(keyCurrentTerm, f.term), db.SetUint64(keyFormat, formatJournal), db.Close())
	check(t, durable.WriteFile(journalFile(dir), make([]byte, journalSize), 0o600), durable.Sync(parent))
	file, err := os.OpenFile(journalFile(dir), os.O_WRONLY, 0)
	check(t, err)
	_, err = file.Write(f.journal)
	check(t, err, file.Close())
	return dir
}

// requireLastIndex opens the local database in dir and checks that its log has all entries up to last.
func requireLastIndex(t *testing.T, dir string, last uint64) {
	t.Helper()
	d, err := openDisk(&Config{Dir: dir, Logger: discard})
	check(t, err)
	defer d.close()
	if got := len(describeLog(t, d.db)); got != int(last) {
		t.Fatalf("the log has %d entries, want %d", got, last)
	}
	if format, err := d.format(); format != formatBolt || err != nil {
		t.Errorf("the open replica has format %d, %v: older releases would not start on it after a crash", format, err)
	}
	if _, err := os.Stat(journalFile(dir)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the journal was not removed: %v", err)
	}
}

// requireRefused checks that the local database in dir is refused as damaged, and is not modified.
func requireRefused(t *testing.T, dir string) {
	t.Helper()
	read := func() []byte {
		db, _ := os.ReadFile(logFile(dir))
		journal, _ := os.ReadFile(journalFile(dir))
		return append(db, journal...)
	}
	before := read()
	d, err := openDisk(&Config{Dir: dir, Logger: discard})
	if err == nil {
		defer d.close()
		t.Fatalf("the replica opens with %d entries", len(describeLog(t, d.db)))
	}
	if !errors.Is(err, api.StoreDamaged) {
		t.Errorf("got %v, want %s", err, api.StoreDamaged)
	}
	if !bytes.Equal(before, read()) {
		t.Error("the refused files were modified")
	}
}

// The file holds the first bytes of a journal that the released writer produced.
func TestReleasedJournalIsMigrated(t *testing.T) {
	text, err := os.ReadFile("testdata/journal-format2.hex")
	check(t, err)
	records, err := hex.DecodeString(strings.ReplaceAll(string(text), "\n", ""))
	check(t, err)
	f := newFormat2Log()
	f.term = 2
	copy(f.journal, records)
	d, err := openDisk(&Config{Dir: f.create(t, memory.TempDir(t)), Logger: discard})
	check(t, err)
	defer d.close()
	for _, want := range []raft.Log{
		{Index: 1, Term: 1, Type: raft.LogNoop},
		{Index: 2, Term: 1, Data: []byte("two"), AppendedAt: time.Unix(1700000000, 5)},
		{Index: 3, Term: 2, Data: []byte("three")},
	} {
		var got raft.Log
		check(t, d.db.GetLog(want.Index, &got))
		if got.Term != want.Term || !sameEntry(&got, &want) || !got.AppendedAt.Equal(want.AppendedAt) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// A killed process can leave a record in the page cache only. Raft acknowledges the leader's retry of that entry
// without writing it again, so it must be durable once the local database is open.
func TestRecoveredJournalEntriesSurvivePowerLoss(t *testing.T) {
	disk := powerloss.New(t)
	f := newFormat2Log()
	f.append(300, 100)
	dir := f.create(t, disk.Dir)
	d, err := openDisk(&Config{Dir: dir, Logger: discard})
	check(t, err)
	disk.Cut()
	d.close()
	disk.Restore()
	requireLastIndex(t, dir, 300)
}

// The first record of a new generation is torn: its second page reached the disk, and its first did not. That breaks
// a record of the previous generation, whose entries are all in raft.db.
func TestTornFirstRecordOfAGenerationIsNotDamage(t *testing.T) {
	f := newFormat2Log()
	f.append(256, 300)
	firstPage := slices.Clone(f.journal[:4096])
	f.append(1, 6000)
	copy(f.journal, firstPage)
	requireLastIndex(t, f.create(t, memory.TempDir(t)), 256)
}

func TestDamagedStartOfTheJournalIsRefused(t *testing.T) {
	for name, tt := range map[string]struct {
		entries int
		damage  func(journal []byte)
	}{
		"one bit of the mark":                    {300, func(j []byte) { j[3] ^= 1 }},
		"one bit of the mark of the only record": {257, func(j []byte) { j[3] ^= 1 }},
		"another mark":                           {300, func(j []byte) { copy(j, "12345678") }},
		"zeroed mark":                            {257, func(j []byte) { clear(j[:markLen]) }},
		"length":                                 {300, func(j []byte) { j[markLen] ^= 1 }},
		"checksum":                               {300, func(j []byte) { j[markLen+4] ^= 1 }},
		"data":                                   {300, func(j []byte) { j[100] ^= 1 }},
		"zeroed sector":                          {300, func(j []byte) { clear(j[:512]) }},
		"overwritten sector":                     {300, func(j []byte) { copy(j, bytes.Repeat([]byte{0xa5}, 512)) }},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFormat2Log()
			f.append(tt.entries, 300)
			tt.damage(f.journal)
			requireRefused(t, f.create(t, memory.TempDir(t)))
		})
	}
}

func TestMissingOrTruncatedJournalIsRefused(t *testing.T) {
	for _, damage := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 4096) }} {
		f := newFormat2Log()
		f.append(300, 10)
		dir := f.create(t, memory.TempDir(t))
		check(t, damage(journalFile(dir)))
		requireRefused(t, dir)
	}
}

func TestInterruptedMigrationIsCompleted(t *testing.T) {
	for steps := range 4 {
		t.Run(fmt.Sprintf("after %d steps", steps), func(t *testing.T) {
			f := newFormat2Log()
			f.append(300, 10)
			dir := f.create(t, memory.TempDir(t))
			db, err := openFileLog(logFile(dir), writeOptions())
			check(t, err)
			for _, step := range []func() error{
				func() error { return db.StoreLogs(f.pending) },
				func() error { return db.SetUint64(keyFormat, formatBolt) },
				func() error { return os.Remove(journalFile(dir)) },
			}[:steps] {
				check(t, step())
			}
			check(t, db.Close())
			requireLastIndex(t, dir, 300)
			requireLastIndex(t, dir, 300)
		})
	}
}

// The removal of the journal may be lost in a power cut. Its entries must not return after a leader truncated them.
func TestJournalOfAMigratedReplicaIsIgnored(t *testing.T) {
	f := newFormat2Log()
	f.append(300, 10)
	dir := f.create(t, memory.TempDir(t))
	d, err := openDisk(&Config{Dir: dir, Logger: discard})
	check(t, err)
	check(t, d.db.DeleteRange(281, 300), d.close(), os.WriteFile(journalFile(dir), f.journal, 0o600))
	requireLastIndex(t, dir, 280)
}

func TestReadOnlyReplicaIncludesItsJournal(t *testing.T) {
	for _, count := range []int{10, 300} { // with an empty raft.db, and without
		f := newFormat2Log()
		f.append(count, 10)
		d, err := openForReading(f.create(t, memory.TempDir(t)), newRaftLog(discard))
		check(t, err)
		defer d.close()
		last, err := d.verifyExtent(0)
		if err != nil || last != f.last() {
			t.Fatalf("the log ends at %d, want %d: %v", last, f.last(), err)
		}
		for i := uint64(1); i <= last; i++ {
			var l raft.Log
			if err := d.readEntry(i, &l); err != nil || l.Index != i {
				t.Fatalf("entry %d: index %d, %v", i, l.Index, err)
			}
		}
	}
}

func TestOlderCopyOfTheLogBesideItsJournalIsRefused(t *testing.T) {
	f := newFormat2Log()
	f.append(300, 10)
	dir := f.create(t, memory.TempDir(t))
	f.append(300, 10)
	check(t, os.WriteFile(journalFile(dir), f.journal, 0o600))
	requireRefused(t, dir)
}

func TestTornLastRecordLosesOnlyThatRecord(t *testing.T) {
	f := newFormat2Log()
	f.append(3, 50)
	for cut := f.offsets[2]; cut < f.offsets[3]; cut++ {
		torn := slices.Clone(f.journal)
		clear(torn[cut:])
		if entries, err := parseJournal(torn, 0); err != nil || len(entries) != 2 {
			t.Fatalf("torn at byte %d of %d: %d entries, %v", cut, f.offsets[3], len(entries), err)
		}
	}
}

func TestDamagedRecordBeforeOthersIsRefused(t *testing.T) {
	for _, at := range []int{0, markLen, markLen + 4, headerLen, headerLen + 60} {
		f := newFormat2Log()
		f.append(3, 50)
		f.journal[f.offsets[1]+at] ^= 4
		requireRefused(t, f.create(t, memory.TempDir(t)))
	}
}

// After any history of appends and truncations, the power fails during one more write, of which any subset of sectors
// reaches the disk. The journal must yield every acknowledged entry, and no truncated one.
//
//test:norace
func TestHealthyJournalIsNeverRefused(t *testing.T) {
	const sector = 512
	property.Check(t, func(r *rapid.T) {
		f := newFormat2Log()
		sizes := rapid.SampledFrom([]int{0, 10, 300, 6000, journalSize / 3, journalSize})
		for range rapid.IntRange(0, 8).Draw(r, "operations") {
			switch op := rapid.IntRange(0, 3).Draw(r, "operation"); {
			case op == 0 && f.last() > 1:
				f.truncate(rapid.Uint64Range(2, f.last()).Draw(r, "from"))
			case op == 1:
				f.append(rapid.SampledFrom([]int{5, 255, 256}).Draw(r, "count"), 300)
			default:
				f.append(1, sizes.Draw(r, "size"))
			}
		}
		acknowledged, torn := f.last(), slices.Clone(f.journal)
		f.append(1, sizes.Draw(r, "last size"))
		for at := 0; at < journalSize; at += sector {
			if written := f.journal[at : at+sector]; !bytes.Equal(written, torn[at:at+sector]) && rapid.Bool().Draw(r, "written") {
				copy(torn[at:], written)
			}
		}
		stored, _ := f.db.LastIndex()
		entries, err := parseJournal(torn, stored)
		check(r, err)
		if stored+uint64(len(entries)) < acknowledged || len(entries) > len(f.pending) {
			r.Fatalf("%d entries follow entry %d; %d were acknowledged", len(entries), stored, acknowledged)
		}
		for i, l := range entries {
			if want := f.pending[i]; l.Index != want.Index || l.Term != want.Term || !sameEntry(l, want) {
				r.Fatalf("got entry %d of term %d, want entry %d of term %d", l.Index, l.Term, want.Index, want.Term)
			}
		}
	})
}
