package storage

import (
	"cmp"
	"context"
	"net"

	"incusd/internal/host/storage/compare"
	"incusd/internal/host/storage/link"
)

// serveComparison is the copy's end of a comparison, of the uncommitted state or of one that the pool has.
func (r *receiver) serveComparison(ctx context.Context, t *incoming, req request) error {
	tree := compare.Tree{Image: t.offer.Block, Slow: req.Slow}
	if baseline := t.snapshotOf(req.Baseline); baseline != nil {
		tree.Baseline = baselinePath(t.driver, t.Pool, *baseline)
	}
	serve := func(path string) error {
		tree.Path = path
		return explainComparison(compare.Serve(ctx, r.conn, tree))
	}
	v := t.snapshotOf(req.State)
	if t.work != nil && t.work.state == req.State {
		v, tree.Fresh = &t.work.Volume, true
	}
	switch {
	case v == nil:
		return link.ErrProtocol
	case r.preempt != nil:
		return r.readInBackground(ctx, t.driver, t.Pool, *v, r.preempt, serve)
	}
	defer r.pin(ctx, t.driver, t.Pool, *v)()
	path, err := r.openContent(ctx, t.driver, t.Pool, *v)
	if err != nil {
		return err
	}
	return serve(path)
}

// snapshotOf returns the volume of a snapshot or a checkpoint that the pool has, or nil.
func (t *incoming) snapshotOf(state stateRef) *Volume {
	if state.Snapshot == "" && state.Checkpoint == "" {
		return nil
	}
	v, _ := t.base(state)
	return v
}

// VerifyClone fails with api.CopyDiffers unless a volume that CloneVolume has created equals its source. Nothing may write to
// either. name appears in the error.
func (m *Manager) VerifyClone(ctx context.Context, p Pool, name string, from, to Volume) error {
	return m.usePool(ctx, p, func(d driver) error {
		source, err := m.openContent(ctx, d, p, from)
		if err != nil {
			return err
		}
		clone, err := m.openContent(ctx, d, p, to)
		if err != nil {
			return err
		}
		_, atomic := d.(Snapshotter) // otherwise the clone has directories in place of nested subvolumes
		options := compare.Options{Known: new(compare.Known), UnstoredTimes: atomic}
		a, b := net.Pipe()
		served := make(chan error)
		go func() {
			served <- link.Run(ctx, b, func(ctx context.Context, conn *link.Conn) error {
				return compare.Serve(ctx, conn, compare.Tree{Path: clone, Image: to.isBlock(), Flat: !atomic})
			})
		}()
		var result compare.Result
		err = link.Run(ctx, a, func(ctx context.Context, conn *link.Conn) (err error) {
			result, err = compare.Run(ctx, conn, compare.Tree{Path: source, Image: from.isBlock(), Flat: !atomic}, options)
			return err
		})
		if err := cmp.Or(err, <-served); err != nil || len(result.Differences) == 0 {
			return err
		}
		return errDiffers(name, result.Differences)
	})
}
