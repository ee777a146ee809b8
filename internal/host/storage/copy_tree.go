package storage

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"time"

	"incusd/internal/base/durable/reserve"
	"incusd/internal/host/storage/delta"
)

// copyTree copies the files of a directory into an empty one. It does not sync.
func copyTree(ctx context.Context, source, target string) error {
	return pipeDelta(ctx, delta.Diff, delta.Patch, source, target, delta.Options{})
}

// A mirror gives one directory or block device the content of several others in turn, and writes only what differs.
// The target is empty at first, and nothing else may modify it.
type mirror struct {
	host
	block bool
	// live says that all sources are one directory at different times, so that files with an old change time can be skipped.
	live  bool
	index *os.File // of the target; nil at first
}

// update makes the target equal to source.
func (m *mirror) update(ctx context.Context, source, target string) error {
	diff, patch := delta.Diff, delta.Patch
	if m.block {
		diff, patch = delta.DiffImage, delta.PatchImage
	}
	next, err := m.newIndex()
	if err != nil {
		return err
	}
	options := delta.Options{Index: next}
	if m.live {
		options.AsOf = time.Now()
	}
	if m.index != nil {
		options.Base = io.NewSectionReader(m.index, 0, math.MaxInt64)
	}
	guard := reserve.FromContext(ctx)
	guard.SetTarget(target)
	defer guard.SetTarget("")
	err = pipeDelta(ctx, diff, patch, source, target, options)
	m.close()
	m.index = next
	return err
}

func (m *mirror) close() {
	if m.index != nil {
		m.index.Close()
	}
}

type (
	diffFunc  func(ctx context.Context, path string, o delta.Options) error
	patchFunc func(ctx context.Context, path string, delta io.Reader, limits delta.Limits) error
)

// pipeDelta applies the delta of source to target while it is computed.
func pipeDelta(ctx context.Context, diff diffFunc, patch patchFunc, source, target string, options delta.Options) error {
	r, w := io.Pipe()
	options.Delta = w
	diffed := make(chan error)
	go func() {
		err := diff(ctx, source, options)
		w.CloseWithError(err)
		diffed <- err
	}()
	err := patch(ctx, target, r, delta.Limits{Devices: true, Spend: reserve.FromContext(ctx).Spend})
	r.Close()
	if diffErr := <-diffed; diffErr != nil && (err == nil || !errors.Is(diffErr, io.ErrClosedPipe)) {
		return diffErr
	}
	return err
}
