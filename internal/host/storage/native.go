package storage

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// An optimized archive of Incus has the send streams of btrfs or ZFS in place of files: one for each snapshot, oldest first,
// and one for the volume. Each stream is based on the one before.

// backupFileName is the file in a container volume from which Incus imports the instance's configuration.
const backupFileName = "backup.yaml"

// A NativeFormat describes the optimized archives of a pool.
type NativeFormat struct {
	Supported bool
	// Header is the value of optimized_header in the archive's index.
	Header bool
	// Confined is set if a hostile stream can affect nothing but the new volume. Otherwise only an administrator may import
	// one: the kernel itself parses a ZFS stream, and later trusts the file system in it.
	Confined bool
}

// A NamedSnapshot is a snapshot with its name in an archive.
type NamedSnapshot struct{ Name, ID string }

// A NativeStreamer is a Snapshotter that reads and writes optimized archives. scratch is an unused name for a volume, which
// the Manager deletes afterwards.
type NativeStreamer interface {
	Snapshotter
	NativeFormat() NativeFormat
	// SnapshotWithFile is Snapshot, but the snapshot has an additional file in its top directory.
	SnapshotWithFile(ctx context.Context, p Pool, source, snapshot Volume, name string, content []byte) error
	// SendNative writes the entries of an archive. The last state is a temporary snapshot.
	SendNative(ctx context.Context, p Pool, states []nativeState, scratch Volume, w *tar.Writer) error
	// ReceiveNative reads all states into scratch. extract is like CloneVolume with one of them as the source.
	ReceiveNative(ctx context.Context, p Pool, states []nativeState, scratch Volume,
		r *nativeReader) (extract func(state int, to Volume) error, err error)
}

// A nativeState is a snapshot or the volume in an archive.
type nativeState struct {
	volume Volume
	name   string // of the snapshot, or "" for the volume
	entry  string // the name of its stream, without streamSuffix
}

const streamSuffix = ".bin"

func nativeStates(v Volume, snapshots []NamedSnapshot) ([]nativeState, error) {
	dir, last := "backup/snapshots/", "backup/container"
	if v.Kind == KindCustom {
		dir, last = "backup/volume-snapshots/", "backup/volume"
	}
	var states []nativeState
	for _, s := range snapshots {
		if !isFileName(s.Name) {
			return nil, api.Errorf(api.NameInvalid, "Invalid snapshot name %q", s.Name)
		}
		if err := v.Snapshot(s.ID).validate(); err != nil {
			return nil, err
		}
		states = append(states, nativeState{v.Snapshot(s.ID), s.Name, dir + s.Name})
	}
	return append(states, nativeState{volume: v, entry: last}), v.validate()
}

// NativeFormat returns the format of the pool's optimized archives. They can only be imported into a pool of the same driver.
func (m *Manager) NativeFormat(p Pool) NativeFormat {
	if s, ok := m.drivers[p.Driver].(NativeStreamer); ok {
		return s.NativeFormat()
	}
	return NativeFormat{}
}

// withStreamer calls op with a scratch volume if the pool has a NativeFormat.
func (m *Manager) withStreamer(ctx context.Context, p Pool, v Volume, op func(d driver, s NativeStreamer, scratch Volume) error) error {
	return m.usePool(ctx, p, func(d driver) error {
		s, ok := d.(NativeStreamer)
		if !ok {
			return api.Errorf(api.BadRequest, "The %s driver has no optimized archives", p.Driver).WithHint("export without --optimized-storage")
		}
		return m.withTemporary(ctx, d, p, v, func(scratch Volume) error { return op(d, s, scratch) })
	})
}

// SendNative writes the entries of an optimized archive that follow its index, for a container or custom volume and some of
// its snapshots, oldest first. The volume may be in use. backupFile, unless it is nil, becomes the volume's backup.yaml in
// the archive; Incus needs that for an instance. release, unless it is nil, is called once the volume has been captured.
//
// A tar entry begins with its size, so each stream is generated twice instead of being stored.
func (m *Manager) SendNative(
	ctx context.Context, p Pool, v Volume, snapshots []NamedSnapshot, backupFile []byte, release func(), w *tar.Writer,
) error {
	states, err := nativeStates(v, snapshots)
	if err != nil {
		return err
	}
	return m.withStreamer(ctx, p, v, func(d driver, s NativeStreamer, scratch Volume) error {
		for _, state := range states[:len(snapshots)] {
			defer m.pin(ctx, d, p, state.volume)()
			unlock := m.volumes.Lock(volumeLockKey(p, state.volume))
			err := requireVolume(ctx, d, p, state.volume)
			unlock()
			if err != nil {
				return err
			}
		}
		take := func(staging Volume) error {
			if backupFile == nil {
				return s.Snapshot(ctx, p, v, staging)
			}
			return s.SnapshotWithFile(ctx, p, v, staging, backupFileName, backupFile)
		}
		return m.withTemporarySnapshot(ctx, d, p, v, take, func(current Volume) error {
			states[len(snapshots)].volume = current
			if release != nil {
				release()
			}
			guard := m.Guard(ctx, p) // for the scratch volume
			defer guard.Close()
			return s.SendNative(reserve.NewContext(ctx, guard), p, states, scratch, w)
		})
	})
}

// replaceFile writes a file that only root can read, without following a link in its place.
func replaceFile(path string, content []byte) error {
	return durable.Stage(path, content, 0o400)
}

// writeEntry adds a file to an archive. generate must write the same bytes each time.
func writeEntry(w *tar.Writer, name string, generate func(io.Writer) error) error {
	var size byteCounter
	if err := generate(&size); err != nil {
		return err
	}
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(size), ModTime: time.Now()}); err != nil {
		return err
	}
	if err := cmp.Or(generate(w), w.Flush()); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

// ReceiveNative creates a container or custom volume and its snapshots from the entries of an optimized archive that follow
// its index. It stops after the last stream. The archive may be hostile if the NativeFormat is Confined.
//
// edits has functions that change the files of a state before it is completed, by the position of its stream. The volume
// must fit its size. With EnforceSize, the streams are also limited before they are received. A corrupt archive is
// refused with api.BadRequest. An error leaves nothing; after a crash, the caller must delete the volume and the snapshots.
func (m *Manager) ReceiveNative(ctx context.Context, p Pool, v Volume, snapshots []NamedSnapshot, r TarReader, edits map[int]Filler) error {
	states, err := nativeStates(v, snapshots)
	if err != nil {
		return err
	}
	limit, err := streamLimit(p, v)
	if err != nil {
		return err
	}
	if v.Kind == KindCustom { // a repeated call must fail before its rollback could delete the snapshots of the first
		if err := m.CheckVolume(ctx, p, v); err != nil {
			return err
		}
	}
	return m.withStreamer(ctx, p, v, func(d driver, s NativeStreamer, scratch Volume) error {
		guard := m.Guard(ctx, p)
		defer guard.Close()
		if err := guard.Check(0); err != nil {
			return err
		}
		extract, err := s.ReceiveNative(ctx, p, states, scratch, &nativeReader{TarReader: r, limit: limit, guard: guard})
		if err != nil {
			return err
		}
		var created []nativeState // a repeated call finds snapshots that exist
		for i, state := range states {
			unlock := m.volumes.Lock(volumeLockKey(p, state.volume))
			built := false
			err := m.create(ctx, d, p, state.volume, func(staging Volume) error {
				built = true
				if edit := edits[i]; edit != nil {
					return m.extractEdited(ctx, d, p, func(to Volume) error { return extract(i, to) }, staging, v.Kind, edit)
				}
				if err := extract(i, staging); err != nil {
					return err
				}
				return checkReceived(ctx, d, p, staging, v.Kind)
			})
			unlock()
			if err != nil {
				return withCleanupError(err, m.deleteStates(context.WithoutCancel(ctx), d, p, created))
			}
			if built {
				created = append(created, state)
			}
		}
		return nil
	})
}

// extractEdited edits a state in a temporary volume, because a snapshot is read-only from its creation.
func (m *Manager) extractEdited(
	ctx context.Context, d driver, p Pool, extract func(to Volume) error, to Volume, kind Kind, edit Filler,
) error {
	return m.withTemporary(ctx, d, p, to.withSize(0), func(temporary Volume) error {
		if err := extract(temporary); err != nil {
			return err
		}
		if err := checkReceived(ctx, d, p, temporary, kind); err != nil {
			return err
		}
		dir, err := d.MountVolume(ctx, p, temporary)
		if err != nil {
			return err
		}
		if err := fillAndSync(ctx, dir, edit); err != nil {
			return err
		}
		return cloneVolume(ctx, d, p, temporary, to)
	})
}

func (m *Manager) deleteStates(ctx context.Context, d driver, p Pool, states []nativeState) (err error) {
	for _, state := range slices.Backward(states) {
		unlock := m.volumes.Lock(volumeLockKey(p, state.volume))
		err = errors.Join(err, m.deleteVolume(ctx, d, p, state.volume))
		unlock()
	}
	return syncAfter(ctx, d, p, err)
}

// streamLimit returns the most bytes that the streams of one state may have. It allows for their encoding.
func streamLimit(p Pool, v Volume) (int64, error) {
	size, err := sizeOf(v.config(p), "size")
	if err != nil || size == 0 || !v.EnforceSize {
		return math.MaxInt64, err
	}
	return int64(min(size+size/4+mebibyte, math.MaxInt64)), nil
}

// checkReceived refuses a received volume, or a snapshot of a volume of this kind, that would lead later operations out of it.
// It gives a block volume its size.
func checkReceived(ctx context.Context, d driver, p Pool, v Volume, kind Kind) error {
	if v.isBlock() {
		v, err := sizedLike(ctx, d, p, v, v)
		if err != nil {
			return err
		}
		return growBlockVolume(ctx, d, p, v)
	}
	if kind != KindContainer {
		return nil
	}
	dir, err := d.MountVolume(ctx, p, v)
	if err != nil {
		return err
	}
	for name, want := range map[string]fs.FileMode{"rootfs": fs.ModeDir, "templates": fs.ModeDir, "metadata.yaml": 0, "config.json": 0} {
		info, err := os.Lstat(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) && name != "rootfs" {
			continue
		}
		if err != nil || info.Mode().Type() != want {
			return corruptArchive("%s is missing or has the wrong file type", name)
		}
	}
	return nil
}

func corruptArchive(format string, args ...any) error {
	return api.Errorf(api.BadRequest, "Invalid optimized archive: %s", fmt.Sprintf(format, args...)).
		WithHint("export it again, preferably without --optimized-storage")
}

// A TarReader is the part of *tar.Reader that reads an optimized archive.
type TarReader interface {
	io.Reader
	Next() (*tar.Header, error)
}

// A nativeReader reads the entries of an optimized archive in their order.
type nativeReader struct {
	TarReader
	peeked *tar.Header
	limit  int64 // for the streams of one state, in bytes
	state  string
	used   int64 // by the streams of that state
	guard  *reserve.Guard
}

// Read reads the current entry, all of which counts as written to the pool.
func (r *nativeReader) Read(p []byte) (int, error) {
	n, err := r.TarReader.Read(p)
	if refusal := r.guard.Spend(int64(n)); refusal != nil {
		return 0, refusal
	}
	return n, err
}

// peek returns the header of the next file, and keeps returning it until it is consumed.
func (r *nativeReader) peek() (*tar.Header, error) {
	for r.peeked == nil || r.peeked.Typeflag == tar.TypeDir {
		var err error
		if r.peeked, err = r.Next(); errors.Is(err, io.EOF) {
			return nil, corruptArchive("it ends before its last stream")
		} else if err != nil {
			return nil, r.explain(err)
		}
	}
	return r.peeked, nil
}

// open consumes the next file, which must be a stream of a state with this name.
func (r *nativeReader) open(state nativeState, name string) error {
	head, err := r.peek()
	if err != nil {
		return err
	}
	r.peeked = nil
	if head.Name != name || head.Typeflag != tar.TypeReg {
		return corruptArchive("it has %.200q in place of %q", head.Name, name)
	}
	if r.state != state.entry {
		r.state, r.used = state.entry, 0
	}
	if head.Size > r.limit-r.used {
		return api.Errorf(api.TooLarge, "The stream %s has %d bytes, more than the size of the volume allows", name, head.Size).
			WithHint("import it with a larger size")
	}
	r.used += head.Size
	return nil
}

// explain attributes the failure of a stream to the archive, unless it has another reason.
func (r *nativeReader) explain(err error) error {
	if err == nil || interrupted(err) || errors.As(withReason(err), new(*api.Error)) {
		return err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return corruptArchive("it is truncated")
	}
	return corruptArchive("%v", err)
}
