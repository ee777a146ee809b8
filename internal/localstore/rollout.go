package localstore

import (
	bolt "go.etcd.io/bbolt"
)

const keyHookRun = "hook-run"

// HookRun returns the ID of the last hook that this member has begun for a rollout; "" if there is none.
func (s *Store) HookRun() (string, error) {
	found, err := loadPrefixed[string](s, keyHookRun)
	return found[""], err
}

// SetHookRun stores the result of HookRun.
func (s *Store) SetHookRun(id string) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error { return putOrRemove(tx, keyHookRun, id, id != "") })
}
