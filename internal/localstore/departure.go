package localstore

import (
	"bytes"

	bolt "go.etcd.io/bbolt"
)

// prefixDeparture is followed by a move's ID.
const prefixDeparture = "departure/"

// Departures returns the IDs of the instances that may have left this member, by the ID of their move.
func (s *Store) Departures() (map[string][]string, error) {
	all := map[string][]string{}
	err := catchCorruption(s.path, func() error {
		return s.db.View(func(tx *bolt.Tx) error {
			cursor := tx.Bucket([]byte(bucketMember)).Cursor()
			prefix := []byte(prefixDeparture)
			for key, value := cursor.Seek(prefix); bytes.HasPrefix(key, prefix); key, value = cursor.Next() {
				var instances []string
				if err := decode(bucketMember, string(key), value, &instances); err != nil {
					return err
				}
				all[string(key[len(prefixDeparture):])] = instances
			}
			return nil
		})
	})
	return all, err
}

// SetDeparture stores the instances of a move, or deletes the record if there are none.
func (s *Store) SetDeparture(move string, instances []string) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error {
		if len(instances) == 0 {
			return remove(tx, bucketMember, prefixDeparture+move)
		}
		return put(tx, bucketMember, prefixDeparture+move, instances)
	})
}
