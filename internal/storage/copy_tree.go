package storage

import (
	"context"
	"errors"
	"io"

	"incusd/internal/reserve"
	"incusd/internal/storage/delta"
)

// copyTree copies the files of a directory into an empty one. It does not sync.
func copyTree(ctx context.Context, source, target string) error {
	return pipeDelta(ctx, delta.Diff, delta.Patch, source, target, delta.Options{})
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
