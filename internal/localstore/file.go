package localstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"incusd/api"
	"incusd/internal/base/durable"
)

// Format is the version of the file format that this build writes. It reads this version and all older ones.
// See api.FormatTooNew for the next number.
const Format = 1

// lockTimeout is how long Open waits until another process closes the file. That is enough for a daemon that is just
// ending.
const lockTimeout = time.Second

// The buckets and their keys. Each value is a record in JSON.
const (
	bucketMeta     = "meta"
	keyFormat      = "format"
	bucketMember   = "member"
	keyCurrent     = "current"
	keyJoin        = "join"
	keyPeers       = "peers"
	keyRemoval     = "removal"
	keyExclusion   = "shutout"
	keyReadmit     = "readmit"
	keyMoved       = "moved"
	prefixResource = "made/"  // the entity's ID follows
	bucketConfig   = "config" // by configuration key
)

// A record is a value as it is in the file. bbolt has checksums only for its two meta pages. This checksum finds a
// value that the disk has changed.
type record struct {
	Sum  uint32          `json:"crc32c"`
	Data json.RawMessage `json:"data"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Open opens the store at path, and creates it if there is no such file. The directory must exist. Open fails with
// api.StoreDamaged for a damaged file, with api.StoreTooNew for a file of a newer format, with api.DiskFull, and with
// api.Conflict if another process keeps the file open for longer than a second. It does not change a file that it
// refuses.
func Open(path string) (*Store, error) {
	s, err := open(path)
	if err != nil {
		return nil, withReason(path, err)
	}
	return s, nil
}

func open(path string) (*Store, error) {
	if isSQLite(path) {
		return nil, belongsTo(filepath.Dir(filepath.Dir(path)), "Incus")
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = create(path)
	case err == nil && info.Size() == 0:
		err = damageError{"it is empty"} // bbolt would create a new store in it
	}
	if err != nil {
		return nil, err
	}
	db, err := openBolt(path)
	if err != nil {
		return nil, err
	}
	s := &Store{path: path, db: db}
	err = catchCorruption(path, func() error {
		return db.View(func(tx *bolt.Tx) (err error) {
			s.data, err = read(tx)
			return err
		})
	})
	if err == nil {
		s.hint, err = openHint(path + ".hint")
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// create writes an empty store under a temporary name and then gives it the real one, so that a crash never leaves half
// a file there. It uses a link, since a rename would replace a file that another process has created meanwhile.
func create(path string) error {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".new")
	if err != nil {
		return err
	}
	fresh := file.Name()
	defer os.Remove(fresh)
	if err := file.Close(); err != nil {
		return err
	}
	if err := initialize(fresh); err != nil {
		return err
	}
	if err := os.Link(fresh, path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}

// initialize creates an empty store in the empty file at path.
func initialize(path string) error {
	db, err := openBolt(path)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range []string{bucketMeta, bucketMember, bucketConfig} {
			if _, err := tx.CreateBucket([]byte(name)); err != nil {
				return err
			}
		}
		return put(tx, bucketMeta, keyFormat, Format)
	})
	return errors.Join(err, db.Close())
}

func openBolt(path string) (db *bolt.DB, err error) {
	var file *os.File
	options := &bolt.Options{
		Timeout: lockTimeout,
		// Unlike the Raft log, this file has its free list in it. Without the list, bbolt scans the file at the start
		// in a goroutine of its own, where a damaged page ends the process.
		NoFreelistSync: false,
		FreelistType:   bolt.FreelistMapType,
		NoStatistics:   true,
		OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
			var err error
			file, err = os.OpenFile(name, flag, mode)
			return file, err
		},
	}
	err = catchCorruption(path, func() error {
		var err error
		db, err = bolt.Open(path, 0o600, options)
		return err
	})
	if err == nil {
		return db, nil
	}
	if file != nil {
		// bbolt has done this itself, unless it panicked. After a panic the file also stays mapped, which keeps the
		// lock until it is released explicitly.
		_ = syscall.Flock(int(file.Fd()), syscall.LOCK_UN)
		_ = file.Close()
	}
	return nil, damageOr(err)
}

// damageOr marks errors about the contents of the file as damage. Errors of the operating system and of the lock stay
// as they are.
func damageOr(err error) error {
	if errors.As(err, new(syscall.Errno)) || errors.Is(err, bolterrors.ErrTimeout) || errors.Is(err, api.StoreDamaged) {
		return err
	}
	return damageError{err.Error()}
}

// catchCorruption runs f. If bbolt panics because the file is damaged, or reads outside of its mapping, it returns
// api.StoreDamaged.
func catchCorruption(path string, f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = damaged(path, p)
		}
	}()
	return f()
}

// A damageError says what is wrong with the file's contents.
type damageError struct{ what string }

func (e damageError) Error() string { return e.what }

func damaged(path string, what any) error {
	return api.Errorf(api.StoreDamaged, "The local store %s is damaged: %v", path, what).
		WithHint("stop incusd, and move its INCUS_DIR to another place, since volumes may be in it. If other members remain, start it and rejoin with a token from: incus cluster replace NAME. Restore an older copy of the file only on a standalone server: a member would lose its votes")
}

// withReason gives an error of bbolt or of the operating system its reason code.
func withReason(path string, err error) error {
	var damage damageError
	switch {
	case errors.As(err, new(*api.Error)):
		return err
	case errors.As(err, &damage):
		return damaged(path, damage.what)
	case errors.Is(err, bolterrors.ErrTimeout):
		return api.Errorf(api.Conflict,
			"The local store %s is in use by another process (is incusd already running with this INCUS_DIR?)", path).
			WithHint("stop the other daemon, or give this one an INCUS_DIR of its own")
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return api.Errorf(api.DiskFull, "No space left for the local store %s: %v", path, err)
	}
	return fmt.Errorf("local store %s: %w", path, err)
}

// read reads the whole file. It fails with a damageError or with api.StoreTooNew.
func read(tx *bolt.Tx) (contents, error) {
	data := contents{config: map[string]string{}, resources: newResourceIndex()}
	format := 0
	if ok, err := get(tx, bucketMeta, keyFormat, &format); err != nil {
		return data, err
	} else if !ok || format < 1 {
		return data, damageError{"it has no format version"}
	}
	if format > Format {
		return data, api.FormatTooNew("The local store "+tx.DB().Path(), uint64(format))
	}
	if size, err := os.Stat(tx.DB().Path()); err == nil && size.Size() < tx.Size() {
		return data, damageError{fmt.Sprintf("it is truncated: %d bytes of %d", size.Size(), tx.Size())}
	}
	return data, errors.Join(
		getOptional(tx, keyCurrent, &data.current),
		getOptional(tx, keyJoin, &data.join),
		getOptional(tx, keyPeers, &data.peers),
		getOptional(tx, keyRemoval, &data.removal),
		getOptional(tx, keyExclusion, &data.exclusion),
		getOptional(tx, keyReadmit, &data.readmit),
		getOptional(tx, keyMoved, &data.moved),
		readPrefixed(tx, bucketConfig, "", func(key, value string) { data.config[key] = value }),
		readPrefixed(tx, bucketMember, prefixResource, func(_ string, r Resource) { data.resources.set(r) }),
	)
}

func getOptional(tx *bolt.Tx, key string, into any) error {
	_, err := get(tx, bucketMember, key, into)
	return err
}

// readPrefixed decodes the records whose keys have a prefix, and passes each to add with the rest of its key.
func readPrefixed[T any](tx *bolt.Tx, bucket, prefix string, add func(id string, value T)) error {
	b := tx.Bucket([]byte(bucket))
	if b == nil {
		return missing(bucket)
	}
	rows := b.Cursor()
	for key, data := rows.Seek([]byte(prefix)); key != nil && bytes.HasPrefix(key, []byte(prefix)); key, data = rows.Next() {
		var value T
		if err := decode(bucket, string(key), data, &value); err != nil {
			return err
		}
		add(string(key[len(prefix):]), value)
	}
	return nil
}

// loadPrefixed reads records that the Store does not keep in memory, by the rest of their keys.
func loadPrefixed[T any](s *Store, prefix string) (map[string]T, error) {
	all := map[string]T{}
	err := catchCorruption(s.path, func() error {
		return s.db.View(func(tx *bolt.Tx) error {
			return readPrefixed(tx, bucketMember, prefix, func(id string, value T) { all[id] = value })
		})
	})
	return all, err
}

func get(tx *bolt.Tx, bucket, key string, into any) (bool, error) {
	b := tx.Bucket([]byte(bucket))
	if b == nil {
		return false, missing(bucket)
	}
	data := b.Get([]byte(key))
	if data == nil {
		return false, nil
	}
	return true, decode(bucket, key, data, into)
}

func put(tx *bolt.Tx, bucket, key string, value any) error {
	b := tx.Bucket([]byte(bucket))
	if b == nil {
		return missing(bucket)
	}
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	data, err = json.Marshal(record{Sum: crc32.Checksum(data, castagnoli), Data: data})
	if err != nil {
		return err
	}
	return b.Put([]byte(key), data)
}

func remove(tx *bolt.Tx, bucket, key string) error {
	b := tx.Bucket([]byte(bucket))
	if b == nil {
		return missing(bucket)
	}
	return b.Delete([]byte(key))
}

func decode(bucket, key string, data []byte, into any) error {
	var r record
	if err := json.Unmarshal(data, &r); err != nil {
		return damageError{fmt.Sprintf("%s/%s is not a valid record: %v", bucket, key, err)}
	}
	if sum := crc32.Checksum(r.Data, castagnoli); sum != r.Sum {
		return damageError{fmt.Sprintf("%s/%s has the checksum %08x, expected %08x", bucket, key, sum, r.Sum)}
	}
	if err := json.Unmarshal(r.Data, into); err != nil {
		return damageError{fmt.Sprintf("%s/%s: %v", bucket, key, err)}
	}
	return nil
}

func missing(bucket string) error { return damageError{"the bucket " + bucket + " is missing"} }
