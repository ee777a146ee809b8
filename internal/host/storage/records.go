package storage

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"incusd/internal/base/durable"
)

// A pool stores a JSON record about itself and about each volume, in a directory that only root can read. The records are
// outside the volumes, so they are not cloned, use no quota, and are out of a container's reach. This package does not
// interpret them.

// PoolKey is the key of the pool's own record. The record of a volume has the volume's Key.
const PoolKey = "pool"

const (
	recordSuffix = ".json"
	// stagedRecordSuffix ends the name of a record until it is synced.
	stagedRecordSuffix = ".new"
	// maxFileSyncs is the largest batch whose files are synced one by one. A larger one syncs the file system once.
	maxFileSyncs = 16
)

// A RecordStore is the part of a driver that provides the directory for a pool's records.
type RecordStore interface {
	// RecordDir returns the directory, and mounts it if necessary. If there is none, it creates one or, without create,
	// returns "". DeletePool removes it, also that of a release without records.
	RecordDir(ctx context.Context, p Pool, create bool) (string, error)
}

// recordPath returns the path of a record without its suffix.
func recordPath(dir, key string) string { return filepath.Join(dir, strings.ReplaceAll(key, "/", "_")) }

// withRecords calls op with the record directory, unless there is none and create is false. It locks no volume, so a full
// or slow record directory delays no operation on one.
func (m *Manager) withRecords(ctx context.Context, p Pool, create bool, op func(d driver, dir string) error) error {
	return m.usePool(ctx, p, func(d driver) error {
		unlock, err := m.records.LockContext(ctx, p.Name)
		if err != nil {
			return err
		}
		defer unlock()
		dir, err := d.RecordDir(ctx, p, create)
		if err != nil || dir == "" {
			return err
		}
		return op(d, dir)
	})
}

// WriteRecords creates or replaces records, by key. Each is replaced atomically.
func (m *Manager) WriteRecords(ctx context.Context, p Pool, records map[string][]byte) error {
	return m.withRecords(ctx, p, true, func(_ driver, dir string) error {
		writeback, err := durable.WatchWriteback(dir)
		if err != nil {
			return err
		}
		defer writeback.Close()
		var written, staged []string
		var failure error
		for key, data := range records {
			path := recordPath(dir, key)
			if err := os.WriteFile(path+stagedRecordSuffix, data, 0o600); err != nil {
				failure = errors.Join(err, removeFile(path+stagedRecordSuffix))
				break
			}
			written = append(written, path)
			staged = append(staged, path+stagedRecordSuffix)
		}
		if len(staged) > maxFileSyncs {
			err = writeback.Sync()
		} else {
			err = durable.Sync(staged...)
		}
		for _, path := range written {
			if err == nil {
				err = os.Rename(path+stagedRecordSuffix, path+recordSuffix)
			}
		}
		return errors.Join(failure, err, durable.Sync(dir))
	})
}

// ReadRecords returns the records with these keys. It omits those that are missing or cannot be read.
func (m *Manager) ReadRecords(ctx context.Context, p Pool, keys []string) (map[string][]byte, error) {
	records := map[string][]byte{}
	return records, m.withRecords(ctx, p, false, func(_ driver, dir string) error {
		for _, key := range keys {
			// A complete staged record is the newer one: the daemon was killed while it waited for the sync.
			if data, err := os.ReadFile(recordPath(dir, key) + stagedRecordSuffix); err == nil && json.Valid(data) {
				records[key] = data
			} else if data, err := os.ReadFile(recordPath(dir, key) + recordSuffix); err == nil {
				records[key] = data
			}
		}
		return nil
	})
}

// RecordKeys returns the set of keys that have a record.
func (m *Manager) RecordKeys(ctx context.Context, p Pool) (map[string]bool, error) {
	keys := map[string]bool{}
	return keys, m.withRecords(ctx, p, false, func(_ driver, dir string) error {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			if suffix := filepath.Ext(e.Name()); suffix == recordSuffix || suffix == stagedRecordSuffix {
				keys[strings.Replace(strings.TrimSuffix(e.Name(), suffix), "_", "/", 1)] = true
			}
		}
		return err
	})
}

// PruneRecords removes those of the records whose volume does not exist.
func (m *Manager) PruneRecords(ctx context.Context, p Pool, keys []string) error {
	return m.withRecords(ctx, p, false, func(d driver, dir string) error {
		for _, key := range keys {
			v, ok := ParseKey(key)
			if !ok {
				continue
			}
			_, found, err := d.FindVolume(ctx, p, v)
			if err == nil && !found {
				err = errors.Join(removeFile(recordPath(dir, key)+recordSuffix), removeFile(recordPath(dir, key)+stagedRecordSuffix))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// recordVolume is the location of the records on dir, btrfs and ZFS. It is among the custom volumes, whose names all have
// an underscore, because every release removes those with the pool and none sweeps them.
var recordVolume = Volume{Kind: kindRecords}

func (d directoryVolumes) RecordDir(_ context.Context, p Pool, create bool) (string, error) {
	root := d.root(p)
	path := recordVolume.pathIn(root)
	switch _, err := os.Lstat(path); {
	case !errors.Is(err, fs.ErrNotExist):
		return path, err
	case !create:
		return "", nil
	}
	if err := createParentDir(root, Volume{Kind: KindCustom}); err != nil {
		return "", err
	}
	if err := os.Mkdir(path, 0o700); err != nil {
		return "", err
	}
	return path, durable.Sync(filepath.Dir(path), root)
}

// RecordDir uses a dataset.
func (d *zfsDriver) RecordDir(ctx context.Context, p Pool, create bool) (string, error) {
	return d.mountRecords(ctx, d, p, recordVolume, create, func() error {
		_, err := d.run(ctx, "zfs", createArgs(p, recordVolume, "create", d.volume(p, recordVolume))...)
		return err
	})
}

// lvmRecordVolume returns a logical volume for records. It has the name of an incomplete container volume: releases without
// records remove only container and image volumes from a volume group that they keep, and refuse to remove complete ones.
func lvmRecordVolume(id string) Volume {
	config := map[string]string{"size": "64MiB", "block.filesystem": "ext4", mountOptionsKey: "nodev,nosuid,noexec"}
	return Volume{Kind: KindContainer, ID: id, Config: config, suffix: stagingSuffix}
}

// RecordDir uses a logical volume, which gets its name when it has a file system.
func (d *lvmDriver) RecordDir(ctx context.Context, p Pool, create bool) (string, error) {
	final, staging := lvmRecordVolume("records"), lvmRecordVolume("records-new")
	return d.mountRecords(ctx, d, p, final, create, func() error {
		if _, err := d.DeleteVolume(ctx, p, staging); err != nil {
			return err
		}
		if err := d.CreateVolume(ctx, p, staging, func(context.Context, string) error { return nil }); err != nil {
			return err
		}
		return syncAfter(ctx, d, p, d.RenameVolume(ctx, p, staging, final))
	})
}

// mountRecords is RecordDir for a driver that keeps the records in the volume v, which build creates atomically.
func (h host) mountRecords(ctx context.Context, d VolumeDriver, p Pool, v Volume, create bool, build func() error) (string, error) {
	path := v.pathIn(h.mountpoint(p))
	if _, mounted, err := mountedAt(path); err != nil || mounted {
		return path, err
	}
	_, found, err := d.FindVolume(ctx, p, v)
	if err != nil || !found && !create {
		return "", err
	}
	if !found {
		if err := build(); err != nil {
			return "", err
		}
	}
	if path, err = d.MountVolume(ctx, p, v); err != nil {
		return "", err
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() == 0o700 { // a full zpool refuses even a chmod
		return path, err
	}
	return path, os.Chmod(path, 0o700)
}
