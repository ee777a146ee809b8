package localstore

import (
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

const keyMesh = "mesh"

// Mesh returns this server's end of the mesh, with its private keys; nil if there is none. Package mesh defines the JSON.
func (s *Store) Mesh() (json.RawMessage, error) {
	found, err := loadPrefixed[json.RawMessage](s, keyMesh)
	return found[""], err
}

// SetMesh stores the result of Mesh.
func (s *Store) SetMesh(record json.RawMessage) error {
	return s.change(func(tx *bolt.Tx, _ *contents) error { return putOrRemove(tx, keyMesh, record, record != nil) })
}
