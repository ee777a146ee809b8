package localstore

import (
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

// prefixAudit is followed by the ID of an entry.
const prefixAudit = "audit/"

// PendingAudit returns the audit entries that the replicated store lacks, by their ID. Package audit defines their JSON.
func (s *Store) PendingAudit() (map[string]json.RawMessage, error) {
	return loadPrefixed[json.RawMessage](s, prefixAudit)
}

// SetPendingAudit stores such entries in one transaction, and deletes those that are nil.
func (s *Store) SetPendingAudit(entries map[string]json.RawMessage) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error {
		for id, entry := range entries {
			if err := putOrRemove(tx, prefixAudit+id, entry, entry != nil); err != nil {
				return err
			}
		}
		return nil
	})
}
