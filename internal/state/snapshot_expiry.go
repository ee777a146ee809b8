package state

import "time"

// A restore or a quorum recovery may undo the extension of a snapshot's expiry. Such a snapshot therefore does not expire until its
// member has compared the date with the record in its pool.

// doubtExpiries sets Snapshot.ExpiryUnconfirmed for every snapshot that would expire.
func (tx *transaction) doubtExpiries() {
	for _, s := range snapshotTable.list(tx.Txn, "expiry") {
		next := *s
		next.ExpiryUnconfirmed = true
		snapshotTable.put(tx, &next)
	}
}

const KindSnapshotConfirm = "snapshot.confirm"

var snapshotExpiryCommands = []command{declare(KindSnapshotConfirm, applySnapshotConfirm, requireAdmin).needs(FeatureConfirmedExpiry)}

// SnapshotConfirm is the body of "snapshot.confirm": a member has read the records of its snapshots. Each unconfirmed one gets the
// later of the two dates.
type SnapshotConfirm struct {
	Recorded []RecordedExpiry `json:"recorded"`
}

// A RecordedExpiry is the expiry in the record of a snapshot.
type RecordedExpiry struct {
	ID string `json:"id"`
	// ExpiresAt is zero for never, and if the record is lost.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
}

func applySnapshotConfirm(tx *transaction, b *SnapshotConfirm) (any, error) {
	for _, recorded := range b.Recorded {
		s, ok := snapshotTable.get(tx.Txn, primary, recorded.ID)
		if !ok || !s.ExpiryUnconfirmed {
			continue
		}
		next := *s
		next.ExpiryUnconfirmed = false
		if recorded.ExpiresAt.IsZero() || recorded.ExpiresAt.After(s.ExpiresAt) {
			next.ExpiresAt = tx.storedExpiry(recorded.ExpiresAt)
		}
		snapshotTable.put(tx, &next)
	}
	return nil, nil
}
