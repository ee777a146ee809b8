package localstore

import (
	"bytes"
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

// prefixPower is followed by an instance's ID.
const prefixPower = "power/"

// PowerRecords returns the power states of instances that the replicated store lacks, by instance ID. Package instances
// defines their JSON.
func (s *Store) PowerRecords() (map[string]json.RawMessage, error) {
	all := map[string]json.RawMessage{}
	err := catchCorruption(s.path, func() error {
		return s.db.View(func(tx *bolt.Tx) error {
			cursor := tx.Bucket([]byte(bucketMember)).Cursor()
			for key, value := cursor.Seek([]byte(prefixPower)); bytes.HasPrefix(key, []byte(prefixPower)); key, value = cursor.Next() {
				var data json.RawMessage
				if err := decode(bucketMember, string(key), value, &data); err != nil {
					return err
				}
				all[string(key[len(prefixPower):])] = data
			}
			return nil
		})
	})
	return all, err
}

// SetPowerRecord stores the record of an instance, or deletes it if record is nil.
func (s *Store) SetPowerRecord(id string, record json.RawMessage) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error {
		if record == nil {
			return remove(tx, bucketMember, prefixPower+id)
		}
		return put(tx, bucketMember, prefixPower+id, record)
	})
}
