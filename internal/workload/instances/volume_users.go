package instances

import (
	"cmp"
	"context"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/lock"
	"incusd/internal/state"
)

// volumeUserTimeout bounds the wait for the operations of the instances that must be frozen for a volume.
const volumeUserTimeout = 10 * time.Minute

// An attachment locks the custom volumes of a container from their mount on the host until the container has them. No
// container therefore gains a volume while that is being restored, or copied file by file.
type attachment struct {
	*host
	instance string
	volumes  []string
	unlocks  []func()
}

func (a *attachment) lock(ctx context.Context, volume *state.Entity) error {
	if err := volume.CheckFilled(); err != nil || slices.Contains(a.volumes, volume.ID) {
		return err
	}
	for _, mode := range []lock.Mode{lock.Shared, lock.Write} {
		unlock, err := a.cfg.VolumeLocks.Lock(ctx, volume.ID, lock.Request{Mode: mode, Purpose: "attach"})
		if err != nil {
			return err
		}
		a.unlocks = append(a.unlocks, unlock)
	}
	a.volumes = append(a.volumes, volume.ID)
	return nil
}

// end releases the locks. complete says that the container has exactly these volumes; otherwise it may also have former ones.
func (a *attachment) end(complete bool) {
	if !complete {
		a.volumes = append(a.volumes, a.mounted.Get(a.instance)...)
	}
	a.setMounted(a.instance, a.volumes)
	for _, unlock := range a.unlocks {
		unlock()
	}
}

// setMounted records the custom volumes that an instance's container has.
func (h *host) setMounted(instance string, volumes []string) {
	if len(volumes) == 0 {
		h.mounted.Delete(instance)
		return
	}
	h.mounted.Set(instance, slices.Compact(slices.Sorted(slices.Values(volumes))))
}

// VolumeUsers returns this member's instances whose containers are not stopped and may have a custom volume mounted. There
// can be no new ones while the caller holds the volume's Exclusive or Quiesce lock.
func (c *Containers) VolumeUsers(view *state.View, volume *state.Entity) (users []*state.Instance, err error) {
	for _, i := range view.InstancesOn(c.cfg.Store.ID()) {
		if !slices.Contains(c.mounted.Get(i.ID), volume.ID) && !view.Mounts(i, volume) {
			continue
		}
		status, err := c.status(i.ID)
		if err != nil {
			return nil, err
		}
		if status != api.Stopped {
			users = append(users, i)
		}
	}
	return users, nil
}

// QuiesceVolume keeps all writers from a custom volume until release is called, which may be done more than once. It takes
// the volume's Quiesce lock, for which the caller holds a Shared one, and freezes the VolumeUsers. After a crash, the next
// daemon thaws them.
func (s *Service) QuiesceVolume(ctx context.Context, volume *state.Entity, purpose string) (release func(), err error) {
	users, unlock := map[string]*readLock{}, func() {}
	release = func() {
		for _, l := range users {
			l.unlock()
		}
		unlock()
	}
	// An operation in progress on a user may need the volume, so it is awaited first. Then come those that have started since.
	if err = s.lockVolumeUsers(ctx, volume, users); err == nil {
		var held func()
		if held, err = s.cfg.VolumeLocks.Lock(ctx, volume.ID, lock.Request{Mode: lock.Quiesce, Purpose: purpose}); err == nil {
			unlock = held
			err = s.lockVolumeUsers(ctx, volume, users)
		}
	}
	for _, l := range users {
		if err == nil {
			err = l.freezeActive(ctx)
		}
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// lockVolumeUsers adds the read locks of the VolumeUsers to locks, by instance ID. It waits for their operations, since an
// instance's snapshot may be due in the same minute as the volume's.
func (s *Service) lockVolumeUsers(ctx context.Context, volume *state.Entity, locks map[string]*readLock) error {
	users, err := s.VolumeUsers(s.cfg.Store.Local().View, volume)
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, volumeUserTimeout)
	defer cancel()
	for _, i := range users {
		if locks[i.ID] != nil {
			continue
		}
		l, err := s.runners.readLockAfter(waiting, i.ID, func(*operation) bool { return true })
		if err != nil {
			return cmp.Or(ctx.Err(), error(api.Errorf(api.Conflict, "An instance that uses the volume has been busy for %s", volumeUserTimeout).
				WithHint("see incus operation list; try again when its operation has ended")))
		}
		locks[i.ID] = l
	}
	return nil
}

// freezeActive is freeze for a container that may have exited.
func (l *readLock) freezeActive(ctx context.Context) error {
	if status, err := l.r.status(l.r.id); err != nil || !isActive(status) {
		return err
	}
	if err := l.freeze(ctx); err != nil {
		return err
	}
	return l.r.cfg.Failpoint.At(PointFrozenForCopy)
}
