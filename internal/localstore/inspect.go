package localstore

import (
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
)

// inspectTimeout is how long Look waits for a daemon that has the file open. A daemon that is just starting waits longer than
// that for the lock, so Look does not disturb it.
const inspectTimeout = 50 * time.Millisecond

// Look reads this server's own configuration and the members that it knows. It changes nothing. It fails with
// api.Conflict while a daemon has the store open, with os.ErrNotExist if there is no store, and otherwise like Open.
func Look(path string) (config map[string]string, peers []Peer, err error) {
	if _, err := os.Stat(path); err != nil {
		return nil, nil, err
	}
	err = catchCorruption(path, func() error {
		db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: inspectTimeout, NoStatistics: true})
		if err != nil {
			return damageOr(err)
		}
		return errors.Join(db.View(func(tx *bolt.Tx) error {
			data, err := read(tx)
			config = maps.Clone(data.config)
			peers = slices.Clone(data.peers)
			return err
		}), db.Close())
	})
	if err != nil {
		err = withReason(path, err)
	}
	return config, peers, err
}
