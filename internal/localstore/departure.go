package localstore

import (
	bolt "go.etcd.io/bbolt"
)

// prefixDeparture is followed by a move's ID.
const prefixDeparture = "departure/"

// Departures returns the IDs of the instances that may have left this member, by the ID of their move.
func (s *Store) Departures() (map[string][]string, error) {
	return loadPrefixed[[]string](s, prefixDeparture)
}

// SetDeparture stores the instances of a move, or deletes the record if there are none.
func (s *Store) SetDeparture(move string, instances []string) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error {
		return putOrRemove(tx, prefixDeparture+move, instances, len(instances) > 0)
	})
}
