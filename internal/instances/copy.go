package instances

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"incusd/api"
	"incusd/internal/migration"
	"incusd/internal/raftstore"
	"incusd/internal/snapshots"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// PrepareCopy prepares a new instance on this member as a copy of source, which any member may own. If snap is not nil, source
// is snap.Of its parent, and that snapshot is copied. PrepareCopy gives the same guarantees as PrepareCreate.
func (s *Service) PrepareCopy(ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, project string, post api.InstancesPost, by *api.EventRequestor) (name string, task Task, err error) {
	if post.Name == "" {
		post.Name = RandomName(view.View, project)
	}
	i, err := s.draftCopy(ctx, view, source, project, post)
	withSnapshots := snap == nil && !post.Source.InstanceOnly && view.SnapshotCount(source.ID) > 0
	if err == nil && withSnapshots {
		err = s.permitCopiedSnapshots(view.View, i, view.SnapshotCount(source.ID))
	}
	if err != nil {
		return "", nil, err
	}
	return i.Name, func(ctx context.Context, progress Progress) error {
		if withSnapshots || snap != nil {
			defer s.cfg.Snapshots.Pin(source.ID)()
		}
		from, err := s.openSource(ctx, source.ID, post.Source.AllowInconsistent, progress)
		if err != nil {
			return err
		}
		defer from.close()
		return s.create(ctx, i, post.Start, by, func(i *state.Instance) error {
			if withSnapshots {
				return from.copyWithSnapshots(ctx, i)
			}
			return from.copyTo(ctx, snap, i)
		})
	}, nil
}

// PrepareRefresh prepares to replace the root volume of a stopped instance of this member with a copy of source's, and then to
// update its snapshots; see snapshots.PlanRefresh.
func (s *Service) PrepareRefresh(source, i *state.Instance, options api.InstanceSource, by *api.EventRequestor) (Task, error) {
	if source.ID == i.ID {
		return nil, api.Errorf(api.BadRequest, "An instance cannot be a copy of itself")
	}
	if err := s.checkStopped(i.ID, errRunning(i)); err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress Progress) error {
		return s.runners.do(ctx, i.ID, opRefresh, func(r *runner) error {
			unpin := s.cfg.Snapshots.Pin(source.ID)
			defer unpin()
			from, err := s.openSource(ctx, source.ID, options.AllowInconsistent, progress)
			if err != nil {
				return err
			}
			defer from.close()
			var missing, outdated []*state.Snapshot
			if !options.InstanceOnly {
				missing, outdated, err = snapshots.PlanRefresh(from.view, source.ID, i.ID, options.RefreshExcludeOlder)
			}
			if err := cmp.Or(err, s.permitCopiedSnapshots(from.view, i, len(missing)-len(outdated))); err != nil {
				return err
			}
			if len(missing) == 0 {
				unpin()
			}
			config := map[string]string{"volatile.base_image": from.row.Config["volatile.base_image"], "volatile.apply_template": "copy"}
			for key, value := range from.row.Config {
				if strings.HasPrefix(key, "image.") {
					config[key] = value
				}
			}
			err = r.replaceRoot(ctx, from.row.Image, config, by, func(next *state.Instance) error { return from.copyTo(ctx, nil, next) })
			if err != nil || len(missing)+len(outdated) == 0 {
				return err
			}
			return from.refreshSnapshots(ctx, i.ID, missing, outdated, by)
		})
	}, nil
}

// Send streams the root volume of an instance of this member to the member that copies it.
func (s *Service) Send(ctx context.Context, id string, allowInconsistent bool, to io.Writer) error {
	from, err := s.openSource(ctx, id, allowInconsistent, nil)
	if err != nil {
		return err
	}
	defer from.close()
	if from.lock == nil {
		return api.Errorf(api.Unavailable, "This member does not have the instance").WithHint("try again")
	}
	root, _, err := from.quiesce(ctx)
	if err != nil {
		return err
	}
	return s.cfg.Volumes.SendVolume(ctx, root.pool, root.volume, migration.TimeoutWriter(to, from.close), from.close)
}

// A copySource is an instance that is being copied.
type copySource struct {
	*host
	view *state.View
	row  *state.Instance
	// lock is nil if another member owns the instance.
	lock              *readLock
	allowInconsistent bool
	progress          Progress
}

// openSource returns the source of a copy, and takes its read lock if this member owns it.
func (s *Service) openSource(ctx context.Context, id string, allowInconsistent bool, progress Progress) (*copySource, error) {
	c := &copySource{host: s.host, allowInconsistent: allowInconsistent, progress: progress}
	var err error
	if c.view, c.row, err = s.find(ctx, id); err != nil || c.row.MemberID != s.cfg.Store.ID() {
		return c, err
	}
	if c.lock, err = s.runners.readLock(ctx, id); err != nil {
		return nil, err
	}
	if c.view, c.row, err = s.findOwned(ctx, id); err != nil { // a rebuild may have ended before the lock was taken
		c.close()
		return nil, err
	}
	return c, nil
}

// close releases the source. It may be called more than once.
func (c *copySource) close() {
	if c.lock != nil {
		c.lock.unlock()
	}
}

// quiesce returns the root volume of a local source, ready to be read; see readLock.quiesce.
func (c *copySource) quiesce(ctx context.Context) (root rootVolume, consistent bool, err error) {
	if root, err = c.rootVolume(c.view, c.row); err == nil {
		consistent, err = c.lock.quiesce(ctx, root.pool, c.allowInconsistent)
	}
	return root, consistent, err
}

// copyTo creates the root volume of i from that of the source or, if it is not nil, from snap. It releases the source.
func (c *copySource) copyTo(ctx context.Context, snap *state.Snapshot, i *state.Instance) error {
	defer c.close()
	target, err := c.rootVolume(c.view, i)
	switch {
	case err != nil:
		return err
	case snap != nil:
		c.close()
		return c.transferSnapshot(ctx, snap, target.pool, target.volume)
	}
	if err := c.transfer(ctx, nil, target.pool, target.volume); err != nil {
		return fmt.Errorf("copy the files of %s: %w", c.row.Name, err)
	}
	return nil
}

// transfer creates target from the root volume of the source or, if it is not nil, from snap.
func (c *copySource) transfer(ctx context.Context, snap *state.Snapshot, pool storage.Pool, target storage.Volume) error {
	name, request := c.row.Name, migration.Request{Instance: c.row.ID, AllowInconsistent: c.allowInconsistent}
	if snap != nil {
		name, request.Snapshot = name+"/"+snap.Name, snap.ID
	}
	receive := func(ctx context.Context, stream io.Reader) error {
		return c.cfg.Volumes.ReceiveVolume(ctx, pool, target, migration.ProgressReader(stream, name, c.progress.under(progressCopy)))
	}
	if c.lock == nil {
		owner, ok := c.view.Member(c.row.MemberID)
		if !ok || owner.Offline {
			return api.Errorf(api.MemberOffline, "The cluster member that owns %s is offline", c.row.Name)
		}
		return migration.Pull(ctx, c.cfg.Peer(owner), owner, request, receive)
	}
	root, err := c.rootVolume(c.view, c.row)
	consistent := true
	if snap != nil {
		root.volume = storage.SnapshotVolume(snap.ID)
	} else {
		root, consistent, err = c.quiesce(ctx)
	}
	if err != nil {
		return err
	}
	switch samePool := root.pool.Name == pool.Name; {
	case samePool && snap != nil:
		return c.cfg.Volumes.CloneVolume(ctx, pool, root.volume, target)
	case samePool && consistent:
		return c.cloneRoot(ctx, c.row.ID, root, target)
	}
	return migration.Pipe(ctx, func(ctx context.Context, stream io.Writer) error {
		return c.cfg.Volumes.SendVolume(ctx, root.pool, root.volume, stream, c.close)
	}, receive)
}
