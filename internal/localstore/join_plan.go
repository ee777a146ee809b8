package localstore

import (
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

const keyJoinPlan = "import"

// JoinPlan returns the plan of a join with data that has not ended; nil if there is none. Package merge defines the JSON.
func (s *Store) JoinPlan() (json.RawMessage, error) {
	found, err := loadPrefixed[json.RawMessage](s, keyJoinPlan)
	return found[""], err
}

// SetJoinPlan stores the result of JoinPlan.
func (s *Store) SetJoinPlan(plan json.RawMessage) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error { return putOrRemove(tx, keyJoinPlan, plan, plan != nil) })
}
