package exports

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// cleanupTimeout bounds the deletion of an archive.
const cleanupTimeout = time.Minute

// A volume with archives may be attached to a container, so its content is not trusted. Each archive is at its top, and is
// opened without following a link.

func (s *Store) archivePath(ctx context.Context, b Stored) (path string, err error) {
	dir := s.cfg.Dir
	if b.Volume != "" {
		dir, err = s.cfg.Volumes.Mount(ctx, b.Volume)
	}
	return filepath.Join(dir, b.ID+".backup"), err
}

// scratch returns the directory in which a new archive would be, and a guard for writing there.
func (s *Store) scratch(ctx context.Context) (dir string, guard *reserve.Guard, err error) {
	var b Stored
	if b.Volume, err = s.cfg.Volumes.Current(); err != nil {
		return "", nil, err
	}
	path, err := s.archivePath(ctx, b)
	if err := cmp.Or(err, os.MkdirAll(s.cfg.Dir, 0o700)); err != nil {
		return "", nil, err
	}
	guard, err = s.guard(ctx, b)
	guard.SetTarget(filepath.Dir(path))
	return filepath.Dir(path), guard, err
}

// write records a reserved backup, and durably writes its archive.
func (s *Store) write(ctx context.Context, b Stored, progress func(string), archive func(io.Writer) error) error {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return err
	}
	if err := cmp.Or(durable.Sync(filepath.Dir(s.cfg.Dir)), s.writeRecord(b, pendingSuffix)); err != nil {
		return err
	}
	path, err := s.archivePath(ctx, b)
	if err != nil {
		return err
	}
	guard, err := s.guard(ctx, b)
	if err != nil {
		return err
	}
	defer guard.Close()
	guard.SetTarget(filepath.Dir(path))
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	w := &guardedFile{file: file, guard: guard}
	w.meter.start(progress)
	if err = archive(w); err == nil {
		err = file.Sync()
	}
	if err := cmp.Or(err, file.Close()); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}

// guard returns the guard for writing the archive of a backup.
func (s *Store) guard(ctx context.Context, b Stored) (*reserve.Guard, error) {
	if b.Volume != "" {
		return s.cfg.Volumes.Guard(ctx, b.Volume)
	}
	if disk, err := durable.SpaceOf(s.cfg.Dir); err == nil && disk.Free < disk.Headroom() {
		return nil, reserve.DatabaseFull(disk)
	}
	return s.space.Guard(reserve.Destination{Dir: s.cfg.Dir, Flush: durable.SyncFS}), nil
}

type guardedFile struct {
	file  *os.File
	guard *reserve.Guard
	meter meter
}

func (f *guardedFile) Write(p []byte) (int, error) {
	if err := f.guard.Spend(int64(len(p))); err != nil {
		return 0, err
	}
	f.meter.add(len(p))
	return f.file.Write(p)
}

// Open opens the archive of a backup.
func (s *Store) Open(ctx context.Context, b Stored) (*os.File, error) {
	var file *os.File
	path, err := s.archivePath(ctx, b)
	if err == nil {
		file, err = os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	}
	if err == nil {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			return file, nil
		}
		file.Close()
	} else if !errors.Is(err, api.NotFound) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ELOOP) {
		return nil, err
	}
	return nil, api.Errorf(api.NotFound, "The archive of backup %q is missing", b.Name).WithHint("its file or its volume was deleted; delete the backup")
}

// collect deletes the archive and then the record of a backup in garbage. After a failure it stays there.
func (s *Store) collect(ctx context.Context, b Stored) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	path, err := s.archivePath(ctx, b)
	if err == nil {
		err = remove(path)
	}
	if err == nil || errors.Is(err, api.NotFound) {
		err = cmp.Or(remove(s.record(b, pendingSuffix)), remove(s.record(b, completeSuffix)))
	}
	if err != nil {
		s.cfg.Log.Warn("cannot delete the archive of a backup; retrying", "backup", b.Name, "parent", b.Parent, "err", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.garbage, b.ID)
}

func remove(path string) error {
	if err := os.Remove(path); err != nil {
		return durable.IgnoreMissing(err)
	}
	return durable.Sync(filepath.Dir(path))
}
