package moves

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/state"
)

// A Capacity is the target's answer to a check: the free bytes of its pools by name, where it knows them.
type Capacity map[string]int64

// Check reports why a move of this member's instance or volume would fail. It asks the target, and changes nothing. needed
// has the bytes that the move takes in the target's pools. It omits those of a pool that would fit there as a whole.
func (s *Service) Check(ctx context.Context, begin state.MoveBegin) (needed map[string]int64, err error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	m, _, err := view.TryMove(begin)
	if err != nil {
		return nil, err
	}
	for _, v := range m.Volumes {
		if err := s.checkLeaving(m, v); err != nil {
			return nil, err
		}
	}
	var free Capacity
	if m.Target == m.Source {
		free, err = s.CheckTarget(ctx, begin)
	} else {
		err = s.withMember(ctx, m.Target, func(ctx context.Context, target *state.Member) (err error) {
			free, err = CheckEndpoint.Call(ctx, s.cfg.Peer, target, begin)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	return s.checkSpace(ctx, view.View, m, free)
}

// checkLeaving rejects a volume on which something outside the replicated state depends.
func (s *Service) checkLeaving(m *state.Move, v state.MovedVolume) error {
	switch {
	case m.Source == m.Target || !s.cfg.HasBackups(v.Parent):
	case v.From.Root != "":
		return api.Errorf(api.BadRequest, "Instances with backups cannot be moved").
			WithHint("stored backups stay on their member: download and delete them, or wait until they have expired")
	default:
		return api.Errorf(api.BadRequest, "The storage volume %q has backups, and cannot be moved to another member", v.From.Name).
			WithHint("stored backups stay on their member: download and delete them, or wait until they have expired")
	}
	if v.From.Project != api.DefaultProject {
		return nil
	}
	if setting := s.cfg.Needed(v.From.Pool, v.From.Name); setting != "" {
		return api.Errorf(api.InUse, "The storage volume %q is used by this server: %s names it", v.From.Name, setting).
			WithHint("unset that first: incus config unset %s", setting)
	}
	return nil
}

// CheckTarget is the part of Check that only the target can do.
func (s *Service) CheckTarget(ctx context.Context, begin state.MoveBegin) (Capacity, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	m, after, err := view.TryMove(begin)
	if err != nil {
		return nil, err
	}
	free := Capacity{}
	for _, v := range m.Volumes {
		if !m.Copies(v) {
			continue
		}
		if err := s.checkPlace(ctx, view.View, m, v, free); err != nil {
			return nil, err
		}
	}
	if m.Change != nil {
		err = s.cfg.Instances.CheckArrival(view.View, after, m.Subject())
	}
	return free, err
}

// checkPlace rejects a pool that is unavailable, or has data that an abort would delete. It adds the pool to free.
func (s *Service) checkPlace(ctx context.Context, view *state.View, m *state.Move, v state.MovedVolume, free Capacity) error {
	pool, err := s.cfg.Pool(v.To.Pool)
	if err == nil {
		err = s.cfg.Storage.CheckAvailable(ctx, pool)
	}
	if err != nil {
		return err
	}
	if usage, err := s.cfg.Pools.PoolResources(ctx, pool); err == nil && usage.Space.Total > 0 {
		free[pool.Name] = int64(usage.Space.Total) - int64(usage.Space.Used)
	}
	if view.HasMoveOn(v.Parent, m.Target) || view.HasReplicaLeftovers(v.Parent, m.Target) { // its leftovers are known, and delay the next move anyway
		return nil
	}
	occupied := api.Errorf(api.Conflict, "%s has unknown data in the place of %s", describePool(view, pool.Name, m.Target), nameOf(view, v)).
		WithHint("recover or discard it on that member first: see incus admin recover --help")
	if v.To.Root == "" {
		if err := s.cfg.Pools.CheckVolume(ctx, pool, volumeAt(v.To, v.ContentType, v.Config)); errors.Is(err, api.Conflict) {
			return occupied
		} else if err != nil {
			return err
		}
	}
	if v.Replicated { // the snapshots there are those of the replica, which an abort keeps
		return nil
	}
	if !m.CopiesSnapshots(v) || len(v.Snapshots) == 0 {
		return nil
	}
	present, err := s.cfg.Storage.Snapshots(ctx, pool)
	if slices.ContainsFunc(v.Snapshots, func(id string) bool { _, found := slices.BinarySearch(present, id); return found }) {
		return occupied
	}
	return err
}

// describePool begins a sentence. A standalone server has no member name.
func describePool(view *state.View, pool, member string) string {
	if !view.Cluster().Enabled {
		return fmt.Sprintf("The storage pool %q", pool)
	}
	return fmt.Sprintf("The storage pool %q on member %q", pool, view.MemberName(member))
}

// checkSpace rejects a move whose volumes do not fit. Snapshots are not counted, because they may share their data.
func (s *Service) checkSpace(ctx context.Context, view *state.View, m *state.Move, free Capacity) (map[string]int64, error) {
	needed := map[string]int64{}
	for _, v := range m.Volumes {
		available, known := free[v.To.Pool]
		if !known || !m.Copies(v) || s.sharesData(m, v) {
			continue
		}
		size, err := s.sizeOf(ctx, view, v, available/int64(len(m.Volumes)))
		if err != nil {
			return nil, err
		}
		needed[v.To.Pool] += size
		if needed[v.To.Pool] > available {
			return nil, api.Errorf(api.DiskFull, "%s has %s free, and the move needs at least %s",
				describePool(view, v.To.Pool, m.Target), archive.Size(float64(max(available, 0))), archive.Size(float64(needed[v.To.Pool]))).
				WithHint("free space there, or choose another member or pool")
		}
	}
	return needed, nil
}

// sizeOf returns the bytes that a volume uses. It returns 0 instead of counting files if its whole pool uses less than harmless.
func (s *Service) sizeOf(ctx context.Context, view *state.View, v state.MovedVolume, harmless int64) (int64, error) {
	pool, err := s.cfg.Pool(v.From.Pool)
	if err != nil {
		return 0, err
	}
	if usage, err := s.cfg.Pools.PoolResources(ctx, pool); err == nil && int64(usage.Space.Used) < harmless {
		return 0, nil
	}
	volume := sourceVolume(view, v)
	used, _, err := s.cfg.Storage.VolumeUsage(ctx, pool, volume)
	if err != nil || used > 0 || volume.ContentType == api.VolumeBlock {
		return max(used, 0), err
	}
	dir, err := s.cfg.Storage.MountVolume(ctx, pool, volume)
	if err != nil {
		return 0, err
	}
	return diskUsage(ctx, dir)
}

// diskUsage estimates the allocated bytes of a tree that may be changing.
func diskUsage(ctx context.Context, dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return ctx.Err()
		}
		if info, err := entry.Info(); err == nil {
			stat := info.Sys().(*syscall.Stat_t)
			size += stat.Blocks * 512 / max(int64(stat.Nlink), 1)
		}
		return ctx.Err()
	})
	return size, err
}
