package state

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"
)

// markBody is the body of a mark: a probe with a name. Every release rejects it without a trace, so it needs no Feature.
const markBody = `{"id":"","expect":"","name":"mark"}`

// NewMark returns a probe that marks its log entry as the one at which the members compare their tables.
func NewMark(now time.Time) Command {
	return Command{Kind: KindMemberRename, Version: bodyVersion, Time: now.UTC(), Body: json.RawMessage(markBody)}
}

func (st step) isMark() bool {
	return st.cmd.Kind == KindMemberRename && string(st.cmd.Body) == markBody
}

// IsMarked reports whether the last applied entry has a mark. It is false for a view that comes from a snapshot.
func (v *View) IsMarked() bool { return v.marked }

// A Digest has the SHA-256 of each table's records, by the table's name. It is the same on all members at one log index.
type Digest map[string]string

// Digest hashes the tables, and needs memory for one record only. It omits Raft's configuration, whose changes do not
// advance the view's index. It calls interrupted before each record, and fails with its first error.
func (v *View) Digest(interrupted func() error) (Digest, error) {
	digest := Digest{}
	for _, t := range tables {
		if t == (requestTable{}) && !v.Has(FeatureFreeTexts) { // see evictWordedRejections
			continue
		}
		sum := sha256.New()
		enc := json.NewEncoder(sum)
		err := t.each(v, func(rec any) error {
			if err := interrupted(); err != nil {
				return err
			}
			return enc.Encode(rec)
		})
		if err != nil {
			return nil, err
		}
		digest[t.tableName()] = hex.EncodeToString(sum.Sum(nil))
	}
	return digest, nil
}
