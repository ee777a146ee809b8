package storage

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"
)

func (d *zfsDriver) NativeFormat() NativeFormat { return NativeFormat{Supported: true} }

// SnapshotWithFile briefly puts the file into the source. In the clone it could not be sent as an increment of the source's
// earlier snapshots.
func (d *zfsDriver) SnapshotWithFile(ctx context.Context, p Pool, source, snapshot Volume, name string, content []byte) error {
	dir, err := d.MountVolume(ctx, p, source)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, name)
	if err = replaceFile(path, content); err == nil {
		err = d.Snapshot(ctx, p, source, snapshot)
	}
	return errors.Join(err, removeFile(path))
}

// stateSnapshot returns the ZFS snapshot of the scratch volume that has a state of an archive.
func (d *zfsDriver) stateSnapshot(p Pool, scratch Volume, state int) string {
	return d.volume(p, scratch) + "@state-" + strconv.Itoa(state)
}

// SendNative must send consecutive snapshots of one dataset, because Incus receives all streams into one. After a restore, a
// copy or an import, the states are in several datasets, and are replayed in the scratch volume.
func (d *zfsDriver) SendNative(ctx context.Context, p Pool, states []nativeState, scratch Volume, w *tar.Writer) error {
	origins, err := d.linearOrigins(ctx, p, states)
	if err != nil {
		return err
	}
	previous, content := "", &mirror{host: d.host, block: scratch.isBlock()}
	defer content.close()
	for i, state := range states {
		snapshot := d.stateSnapshot(p, scratch, i)
		if origins != nil {
			snapshot = origins[i]
		} else if err := d.replay(ctx, p, state.volume, scratch, content, i); err != nil {
			return err
		}
		args := []string{"send", snapshot}
		if previous != "" {
			args = []string{"send", "-i", previous, snapshot}
		}
		if err := writeEntry(w, state.entry+streamSuffix, func(w io.Writer) error { return streamFrom(ctx, w, "zfs", args...) }); err != nil {
			return err
		}
		previous = snapshot
	}
	return nil
}

// linearOrigins returns the origins of the states if they are snapshots of one dataset in this order, or else nil.
func (d *zfsDriver) linearOrigins(ctx context.Context, p Pool, states []nativeState) ([]string, error) {
	var origins []string
	var first string
	var latest uint64
	for i, state := range states {
		origin, err := d.property(ctx, d.volume(p, state.volume), "origin")
		dataset, _, isClone := strings.Cut(origin, "@")
		if i == 0 {
			first = dataset
		}
		if err != nil || !isClone || dataset != first {
			return nil, err
		}
		created, _, err := parseTwoNumbers(d.property(ctx, origin, "createtxg,guid"))
		if err != nil || created <= latest {
			return nil, err
		}
		origins = append(origins, origin)
		latest = created
	}
	return origins, nil
}

// replay gives the scratch volume the content of a state, and snapshots it. It writes only what differs from the state
// before, so that the stream is small.
func (d *zfsDriver) replay(ctx context.Context, p Pool, from, scratch Volume, content *mirror, state int) error {
	replay := d.replayFiles
	if from.isBlock() {
		replay = d.replayBlocks
	}
	if err := replay(ctx, p, from, scratch, content, state == 0); err != nil {
		return fmt.Errorf("replay %s: %w", from.path(), err)
	}
	if state > 1 {
		if err := d.destroy(ctx, d.stateSnapshot(p, scratch, state-2)); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "zfs", "snapshot", d.stateSnapshot(p, scratch, state))
	return err
}

func (d *zfsDriver) replayFiles(ctx context.Context, p Pool, from, scratch Volume, content *mirror, create bool) error {
	if create {
		if err := d.CreateVolume(ctx, p, scratch, nil); err != nil {
			return err
		}
	}
	source, err := d.MountVolume(ctx, p, from)
	if err != nil {
		return err
	}
	target, err := d.mountVolume(ctx, p, scratch, mountSpec{"zfs", "noatime", d.volume(p, scratch)})
	if err != nil {
		return err
	}
	return content.update(ctx, source, target)
}

func (d *zfsDriver) replayBlocks(ctx context.Context, p Pool, from, scratch Volume, content *mirror, create bool) error {
	size, block, err := parseTwoNumbers(d.property(ctx, d.volume(p, from), "volsize,volblocksize"))
	if err != nil {
		return err
	}
	if create {
		scratch = scratch.withSize(size)
		scratch.Config["zfs.blocksize"] = decimal(block)
		err = d.CreateVolume(ctx, p, scratch, nil)
	} else {
		err = d.ResizeVolume(ctx, p, scratch, Resize{To: zvolSize(size, block)})
	}
	if err != nil {
		return err
	}
	source, err := d.BlockPath(ctx, p, from)
	if err != nil {
		return err
	}
	target, err := d.BlockPath(ctx, p, scratch)
	if err != nil {
		return err
	}
	return content.update(ctx, source, target)
}

func (d *zfsDriver) ReceiveNative(
	ctx context.Context, p Pool, states []nativeState, scratch Volume, r *nativeReader,
) (func(int, Volume) error, error) {
	if err := d.ensureParent(ctx, p, scratch); err != nil {
		return nil, err
	}
	for i, state := range states {
		if err := r.open(state, state.entry+streamSuffix); err != nil {
			return nil, err
		}
		stream := bufio.NewReader(r)
		if err := checkZFSStream(stream, scratch.isBlock(), i > 0); err != nil {
			return nil, r.explain(err)
		}
		args := []string{"receive", "-u", d.stateSnapshot(p, scratch, i)}
		if i == 0 {
			args = createArgs(p, scratch, "receive", args[1:]...)
		}
		write := func(w io.Writer) error { _, err := io.Copy(w, stream); return err }
		if err := streamInto(ctx, write, "zfs", args...); err != nil {
			return nil, r.explain(err)
		}
	}
	return func(state int, to Volume) error {
		snapshot := d.stateSnapshot(p, scratch, state)
		if err := d.prepareCopy(ctx, p, scratch, to); err != nil {
			return err
		}
		if err := d.clone(ctx, p, snapshot, to); err != nil {
			return err
		}
		if _, err := d.run(ctx, "zfs", "destroy", "-d", snapshot); err != nil {
			return err
		}
		return d.finishCopy(ctx, p, to)
	}, nil
}

var errZFSBase = errors.New("a ZFS stream is not based on the one before it")

// checkZFSStream is checkZFSBegin for an archive, whose streams all belong to one dataset.
func checkZFSStream(stream *bufio.Reader, block, incremental bool) error {
	isClone, err := checkZFSBegin(stream, block, incremental)
	if isClone {
		return errZFSBase
	}
	return err
}

// checkZFSBegin inspects the DRR_BEGIN record of a stream without consuming it. It accepts only a plain stream of one
// snapshot. That has no properties, such as mountpoint or sharenfs, and names no other dataset.
func checkZFSBegin(stream *bufio.Reader, block, incremental bool) (isClone bool, err error) {
	const (
		magic               = 0x2f5bacbac
		substream           = 1       // DMU_SUBSTREAM, in the low two bits of the version
		raw                 = 1 << 26 // DMU_BACKUP_FEATURE_RAW, above those bits
		clone               = 1       // DRR_FLAG_CLONE
		filesystem, zvolume = 2, 3    // DMU_OST_ZFS, DMU_OST_ZVOL
	)
	begin, err := stream.Peek(56)
	if err != nil {
		return false, err
	}
	var order binary.ByteOrder = binary.LittleEndian
	if order.Uint64(begin[8:]) != magic {
		order = binary.BigEndian
	}
	version, kind, flags, base := order.Uint64(begin[16:]), order.Uint32(begin[32:]), order.Uint32(begin[36:]), order.Uint64(begin[48:])
	switch {
	case order.Uint32(begin) != 0 || order.Uint64(begin[8:]) != magic:
		return false, errors.New("not a ZFS send stream")
	case version&3 != substream || version&raw != 0:
		return false, errors.New("ZFS streams with properties, child datasets or encryption are not supported")
	case block && kind != zvolume || !block && kind != filesystem:
		return false, errors.New("the ZFS stream has another content type; zfs.block_mode is not supported")
	case (base != 0) != incremental:
		return false, errZFSBase
	}
	return flags&clone != 0, nil
}
