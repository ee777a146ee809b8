package storage

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/host/storage/delta"
)

// maxIndex bounds the index that a receiver sends, in bytes. It suffices for some terabytes of data.
const maxIndex = 4 << 30

// sendState sends a snapshot or a captured volume, natively if it can. asOf and index are as for patch.
func (s *sender) sendState(ctx context.Context, o *outgoing, v Volume, state stateRef, asOf time.Time, index bool) error {
	if err := s.sendNative(ctx, o, v, state); err != errNotNative {
		o.setBase(sendBase{})
		return s.recordLongPath(o, err)
	}
	if err := s.begin(ctx, o, v, state); err != nil {
		return err
	}
	return s.patch(ctx, o, v, asOf, index)
}

// recordLongPath makes later transfers of a source use file deltas if its stream has failed on a path beyond PATH_MAX.
func (s *sender) recordLongPath(o *outgoing, err error) error {
	if err == nil || !o.driver.Features(o.Pool).Subvolumes || !strings.Contains(err.Error(), "send ioctl failed with -36") { // ENAMETOOLONG
		return err
	}
	s.longPaths.Store(volumeLockKey(o.Pool, o.Volume), nil)
	return api.Errorf(api.TooLarge, "%s has a path of more than 4,096 bytes, which btrfs cannot send", s.name).
		WithHint("repeat the command, which then sends the files one by one")
}

var errNotNative = errors.New("no native stream applies")

func (s *sender) sendNative(ctx context.Context, o *outgoing, v Volume, state stateRef) error {
	streamer, ok := o.driver.(DeltaStreamer)
	base, isEmpty := o.base.local, o.base.stateRef == stateRef{}
	_, hasLongPaths := s.longPaths.Load(volumeLockKey(o.Pool, o.Volume))
	if !ok || hasLongPaths || o.Native != o.Pool.Driver || base == nil && !isEmpty {
		return errNotNative
	}
	if isEmpty {
		if err := s.sendFromImage(ctx, o, v, state); err != errNotNative {
			return err
		}
	}
	var remote response
	if base != nil {
		unpin, found, err := s.hold(ctx, o, *base)
		defer unpin()
		if err != nil || !found {
			return cmp.Or(err, errNotNative)
		}
		if remote, err = s.call(request{Op: opBaseID, Target: o.position, Base: o.base.stateRef}); err != nil {
			return err
		}
	}
	if ok, err := streamer.CanSendDelta(ctx, o.Pool, base, remote.BaseID, v); err != nil || !ok {
		return cmp.Or(err, errNotNative)
	}
	return s.sendStream(ctx, o, streamer, o.base, v, state)
}

func (s *sender) sendStream(ctx context.Context, o *outgoing, streamer DeltaStreamer, base sendBase, v Volume, state stateRef) error {
	return s.callWith(request{Op: opNative, Target: o.position, Base: base.stateRef, State: state}, func(w io.Writer) error {
		return s.withTemporary(ctx, o.driver, o.Pool, Volume{}, func(scratch Volume) error {
			return streamer.SendDelta(ctx, o.Pool, base.local, v, scratch, w)
		})
	})
}

// begin makes the receiver start a state for file deltas, after fetching the index of the base if that is unknown.
func (s *sender) begin(ctx context.Context, o *outgoing, v Volume, state stateRef) error {
	r := request{Op: opBegin, Target: o.position, Base: o.base.stateRef, State: state}
	err := s.read(ctx, o, v, func(path string) (err error) {
		if o.Block {
			r.Size, err = imageSize(path)
		}
		return err
	})
	if err == nil && o.base.index == nil && r.Base != (stateRef{}) {
		err = s.fetchIndex(o)
	}
	if err == nil {
		_, err = s.call(r)
	}
	return err
}

func (s *sender) fetchIndex(o *outgoing) (err error) {
	if o.base.index, err = s.host.newIndex(); err != nil {
		return err
	}
	if err := s.conn.Send(request{Op: opIndex, Target: o.position, Base: o.base.stateRef, Name: s.name}); err != nil {
		return err
	}
	space, err := durable.SpaceOf(s.cfg.Dir)
	if err != nil {
		return err
	}
	err = s.conn.ReceiveData(s.tick, func(r io.Reader) error {
		limit := min(maxIndex, space.Free/2)
		if n, err := io.Copy(o.base.index, io.LimitReader(r, limit)); err != nil || n < limit {
			return err
		}
		return api.Errorf(api.DiskFull, "The index of the existing copy of %s exceeds %d bytes", o.Name, limit).
			WithHint("free space in %s, or create a new copy", s.cfg.Dir)
	})
	if err != nil {
		return err
	}
	return s.conn.Receive(new(response))
}

// patch sends the file delta from the base to v, which becomes the base. Its index is kept if index is set; asOf is that of
// delta.Options.
func (s *sender) patch(ctx context.Context, o *outgoing, v Volume, asOf time.Time, index bool) error {
	return s.callWith(request{Op: opPatch, Target: o.position}, func(w io.Writer) error { return s.writeDelta(ctx, o, v, asOf, index, w) })
}

// writeDelta is the local part of patch. After an error the base is unchanged.
func (s *sender) writeDelta(ctx context.Context, o *outgoing, v Volume, asOf time.Time, index bool, w io.Writer) (err error) {
	options, next, diff := delta.Options{Base: o.base.reader(), AsOf: asOf, Delta: w}, sendBase{}, delta.Diff
	if index {
		if next.index, err = s.host.newIndex(); err != nil {
			return err
		}
		options.Index = next.index
	}
	if o.Block {
		diff = delta.DiffImage
	}
	if err := s.read(ctx, o, v, func(path string) error { return diff(ctx, path, options) }); err != nil {
		next.close()
		return err
	}
	o.setBase(next)
	return nil
}
