package state

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A snapshot is lines of JSON: a header, the records of each table in the order of their primary keys, and the SHA-256
// of all lines before it. This is easy to inspect and diff; the same index gives the same bytes on every member.
const (
	snapshotMagic = "incusd-state"
	// snapshotFormat is the newest format that this build reads and writes. Every earlier format can be restored,
	// too. A snapshot is written in the format of the command version that all members support, so that a member which
	// is not upgraded yet can read it.
	snapshotFormat = CommandVersion
	// maxLine bounds the memory that a damaged snapshot can take.
	maxLine = 16 << 20
)

type snapshotHeader struct {
	Magic  string `json:"magic"`
	Format int    `json:"format"`
	Index  uint64 `json:"index"`
	Term   uint64 `json:"term"`
}

// snapshotLine is a record, or the trailer if SHA256 is set.
type snapshotLine struct {
	Table  string          `json:"table,omitempty"`
	Record json.RawMessage `json:"record,omitempty"`
	SHA256 string          `json:"sha256,omitempty"`
}

// serverRecords marks the lines of Raft's configuration, which is not a table.
const serverRecords = "server"

// Persist writes the view as a snapshot. It blocks no other reader or writer, and needs memory for one record only.
func (v *View) Persist(w io.Writer) error {
	out := bufio.NewWriterSize(w, 64<<10)
	sum := sha256.New()
	enc := json.NewEncoder(lineWriter{io.MultiWriter(out, sum)})
	enc.SetEscapeHTML(false)
	if err := v.writeRecords(enc); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	if err := enc.Encode(snapshotLine{SHA256: hex.EncodeToString(sum.Sum(nil))}); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	if err := out.Flush(); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil
}

// A lineWriter gets one line at a time, and rejects a line that Restore could not read: it is better to have no
// snapshot or backup than a useless one.
type lineWriter struct{ io.Writer }

func (w lineWriter) Write(line []byte) (int, error) {
	if len(line) > maxLine {
		return 0, api.Errorf(api.TooLarge, "a record has %d bytes, the limit is %d: %.60q", len(line), maxLine, line)
	}
	return w.Writer.Write(line)
}

func (v *View) writeRecords(enc *json.Encoder) error {
	type line struct {
		Table  string `json:"table"`
		Record any    `json:"record"`
	}
	if err := enc.Encode(snapshotHeader{snapshotMagic, max(1, v.CommandVersion()), v.index, v.term}); err != nil {
		return err
	}
	for _, s := range v.servers {
		if err := enc.Encode(line{serverRecords, s}); err != nil {
			return err
		}
	}
	for _, t := range tables {
		err := t.each(v, func(rec any) error { return enc.Encode(line{t.tableName(), rec}) })
		if err != nil {
			return err
		}
	}
	return nil
}

// Restore replaces all tables by what Persist wrote. It builds new tables beside the old ones and swaps them at the
// end, so that an error changes nothing. Earlier views stay readable, and all their watch channels are closed. It fails
// with api.StoreDamaged for data that Persist did not write, with api.StoreTooNew for a later format, and with r's
// errors.
func (s *Store) Restore(r io.Reader) error {
	requestSeqs := map[string]uint64{}
	db, v, err := readSnapshot(r, requestSeqs)
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.db, s.requestSeqs = db, requestSeqs
	s.publish(v, allTopics)
	return nil
}

// A snapshotReader reads lines and calculates their checksum.
type snapshotReader struct {
	in   *bufio.Reader
	hash hash.Hash
	sum  []byte // of all lines but the last
	line []byte // the last one
}

// next returns the next complete line, which is valid until the next call. It fails with api.StoreDamaged if there is
// none.
func (r *snapshotReader) next() ([]byte, error) {
	line := r.line[:0]
	for {
		part, err := r.in.ReadSlice('\n')
		line = append(line, part...)
		switch {
		case err == nil:
			r.sum = r.hash.Sum(r.sum[:0])
			r.hash.Write(line)
			r.line = line
			return line, nil
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil, damaged("it is truncated")
		case !errors.Is(err, bufio.ErrBufferFull):
			return nil, err
		case len(line) > maxLine:
			return nil, damaged("a line is longer than %d bytes", maxLine)
		}
	}
}

func damaged(format string, args ...any) error {
	return api.Errorf(api.StoreDamaged, "the snapshot is damaged: "+format, args...)
}

func (r *snapshotReader) header() (*View, error) {
	line, err := r.next()
	if err != nil {
		return nil, err
	}
	var h snapshotHeader
	// A later format may have unknown fields, so check the format first.
	if err := json.Unmarshal(line, &h); err != nil || h.Magic != snapshotMagic || h.Format < 1 {
		return nil, damaged("the header is missing")
	}
	if h.Format > snapshotFormat {
		return nil, api.FormatTooNew("the snapshot", uint64(h.Format))
	}
	return &View{index: h.Index, term: h.Term}, nil
}

// readSnapshot builds new tables, and fills requestSeqs.
func readSnapshot(in io.Reader, requestSeqs map[string]uint64) (*memdb.MemDB, *View, error) {
	r := &snapshotReader{in: bufio.NewReaderSize(in, 64<<10), hash: sha256.New()}
	v, err := r.header()
	if err != nil {
		return nil, nil, err
	}
	db := newDB()
	tx := &transaction{readTx: readTx{Txn: db.Txn(true)}, requestSeqs: requestSeqs}
	for {
		line, err := r.next()
		if err != nil {
			return nil, nil, err
		}
		done, err := r.record(tx, v, line)
		if err != nil {
			return nil, nil, err
		}
		if done {
			break
		}
	}
	tx.Txn.Commit()
	v.logs = tx.logs
	v.txn = db.Txn(false)
	v.counts = tx.counts
	v.servers = sortedServers(v.servers)
	v.changes = noChanges()
	v.endpointChanges = noChanges()
	return db, v, nil
}

// record reads one line after the header, and reports whether it was the last.
func (r *snapshotReader) record(tx *transaction, v *View, line []byte) (done bool, err error) {
	var l snapshotLine
	if err := decodeStrict(line, &l); err != nil {
		return false, damaged("%v", err)
	}
	if l.SHA256 != "" {
		return true, r.trailer(l)
	}
	if l.Table == serverRecords {
		var s Server
		if err := decodeStrict(l.Record, &s); err != nil {
			return false, damaged("%s: %v", l.Table, err)
		}
		v.servers = append(v.servers, s)
		return false, nil
	}
	for _, t := range tables {
		if t.tableName() == l.Table {
			if err := t.load(tx, l.Record); err != nil {
				return false, damaged("%s: %v", l.Table, err)
			}
			return false, nil
		}
	}
	return false, damaged("unknown table %q", l.Table)
}

// trailer checks that nothing before it was changed and that nothing follows it.
func (r *snapshotReader) trailer(l snapshotLine) error {
	if want := hex.EncodeToString(r.sum); l.SHA256 != want || l.Table != "" || l.Record != nil {
		return damaged("checksum mismatch: recorded %.64q, computed %s", l.SHA256, want)
	}
	switch _, err := r.in.ReadByte(); {
	case err == nil:
		return damaged("unexpected data after its end")
	case !errors.Is(err, io.EOF):
		return err
	}
	return nil
}
