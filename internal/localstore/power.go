package localstore

import (
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

// prefixPower is followed by an instance's ID.
const prefixPower = "power/"

// PowerRecords returns the power states of instances that the replicated store lacks, by instance ID. Package instances
// defines their JSON.
func (s *Store) PowerRecords() (map[string]json.RawMessage, error) {
	return loadPrefixed[json.RawMessage](s, prefixPower)
}

// SetPowerRecord stores the record of an instance, or deletes it if record is nil.
func (s *Store) SetPowerRecord(id string, record json.RawMessage) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error {
		return putOrRemove(tx, prefixPower+id, record, record != nil)
	})
}
