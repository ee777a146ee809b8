package instances

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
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
// can be no new ones while the caller holds the volume's Exclusive, Quiesce or Fill lock.
func (h *host) VolumeUsers(view *state.View, volume *state.Entity) (users []*state.Instance, err error) {
	attached := view.OtherUsers(volume, "")
	for _, i := range view.InstancesOn(h.cfg.Store.ID()) {
		if !slices.Contains(h.mounted.Get(i.ID), volume.ID) && !slices.Contains(attached, i) {
			continue
		}
		status, err := h.status(i.ID)
		if err != nil {
			return nil, err
		}
		if status != api.Stopped {
			users = append(users, i)
		}
	}
	return users, nil
}

// CheckVolumeIdle refuses to replace the content of a volume that is incomplete, or that a running instance uses, other than the
// one with the ID except. verb names the operation.
func (h *host) CheckVolumeIdle(view *state.View, volume *state.Entity, verb, except string) error {
	if err := volume.CheckFilled(); err != nil {
		return err
	}
	users, err := h.VolumeUsers(view, volume)
	users = slices.DeleteFunc(users, func(i *state.Instance) bool { return i.ID == except })
	if err != nil || len(users) == 0 {
		return err
	}
	var names []string
	for _, i := range users {
		if view.Owner(i.Project, state.ProjectFeatureVolumes) == i.Project { // a client of the volume's project may not know of others
			names = append(names, i.Name)
		}
	}
	refusal := api.Errorf(api.InUse, "Cannot %s custom volume used by running instances", verb)
	if len(names) < len(users) {
		return refusal.WithHint("stop the instances that use it, also in the projects that share the volumes of %q", volume.Project)
	}
	return refusal.WithHint("stop them first: incus stop %s", strings.Join(names, " "))
}

// QuiesceVolume keeps all writers from a custom volume until release is called, which may be done more than once. It takes
// the volume's Quiesce lock, for which the caller holds a Shared one, and freezes the VolumeUsers. After a crash, the next
// daemon thaws them.
func (s *Service) QuiesceVolume(ctx context.Context, volume *state.Entity, purpose string) (release func(), err error) {
	q := &quiescence{runners: s.runners}
	if err := q.begin(ctx, []*state.Entity{volume}, purpose); err != nil {
		return nil, err
	}
	return q.end, nil
}

// A quiescence keeps all writers from custom volumes.
type quiescence struct {
	runners *runnerSet
	// own is nil, or an instance that the caller has locked. It is frozen too, whether or not it uses the volumes.
	own *readLock
	// brief is as in copies.
	brief bool

	users   map[string]*readLock // by instance ID
	unlocks []func()
	// frozenAt is when the first container was frozen; zero if none was.
	frozenAt time.Time
}

// begin is QuiesceVolume for several volumes. After an error, nothing is left to end.
func (q *quiescence) begin(ctx context.Context, volumes []*state.Entity, purpose string) (err error) {
	defer func() {
		if err != nil {
			q.end()
		}
	}()
	q.users = map[string]*readLock{}
	// An operation in progress on a user may need a volume, so it is awaited first. Then come those that have started since.
	if err := q.lockUsers(ctx, volumes); err != nil {
		return err
	}
	for _, volume := range volumes {
		unlock, err := q.runners.host.cfg.VolumeLocks.Lock(ctx, volume.ID, lock.Request{Mode: lock.Quiesce, Purpose: purpose})
		if err != nil {
			return err
		}
		q.unlocks = append(q.unlocks, unlock)
	}
	if err := q.lockUsers(ctx, volumes); err != nil {
		return err
	}
	all, begun := slices.Collect(maps.Values(q.users)), time.Now()
	if q.own != nil {
		all = append(all, q.own)
	}
	for _, l := range all {
		if err := l.freezeActive(ctx); err != nil {
			return err
		}
		if l.frozen {
			q.frozenAt = begun
		}
	}
	return nil
}

func (q *quiescence) end() {
	if q.own != nil {
		q.own.thaw()
	}
	for _, l := range q.users {
		l.unlock()
	}
	for _, unlock := range q.unlocks {
		unlock()
	}
}

// lockUsers takes the read locks of the VolumeUsers. It waits for their operations, since an instance's snapshot may be due in
// the same minute as the volume's.
func (q *quiescence) lockUsers(ctx context.Context, volumes []*state.Entity) error {
	h := q.runners.host
	waiting, cancel := context.WithTimeout(ctx, volumeUserTimeout)
	defer cancel()
	for _, volume := range volumes {
		users, err := h.VolumeUsers(h.cfg.Store.Local().View, volume)
		if err != nil {
			return err
		}
		for _, i := range users {
			if q.users[i.ID] != nil || q.own != nil && q.own.r.id == i.ID {
				continue
			}
			l, err := q.runners.readLockAfter(waiting, i.ID, q.brief, func(*operation) bool { return true })
			if err != nil {
				return cmp.Or(ctx.Err(), error(api.Errorf(api.Conflict, "An instance that uses the volume has been busy for %s", volumeUserTimeout).
					WithHint("see incus operation list; try again when its operation has ended")))
			}
			q.users[i.ID] = l
		}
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
