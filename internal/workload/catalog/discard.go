package catalog

import (
	"context"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/storage"
)

// containerPrefix begins the reference of a container. Unlike that of a volume, it has only one slash.
const containerPrefix = "container/"

// Discard deletes one unknown volume with its snapshots and kills its container, or kills one unknown container. reference is
// as Scan reports it. Discard fails with api.NotFound for anything that a row of this member refers to.
func (s *Service) Discard(ctx context.Context, reference string) error {
	unlock, err := s.lockAdmin(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if id, ok := strings.CutPrefix(reference, containerPrefix); ok && !strings.Contains(id, "/") {
		err = s.discardContainer(ctx, id)
	} else {
		err = s.discardVolume(ctx, reference)
	}
	if err == nil {
		s.cfg.Log.Info("discarded unknown data", "reference", reference)
		s.reportUnknown(ctx)
	}
	return err
}

func errNotUnknown(reference string) error {
	return api.Errorf(api.NotFound, "%q is not an unknown volume or container on this server", reference).WithHint("incus admin recover list shows the references")
}

func (s *Service) discardContainer(ctx context.Context, id string) error {
	running, err := s.unknownContainers(ctx, nil)
	if err != nil {
		return err
	}
	if !slices.Contains(running, id) {
		return errNotUnknown(containerPrefix + id)
	}
	return s.removeContainer(ctx, id)
}

func (s *Service) removeContainer(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return s.cfg.Containers.Remove(ctx, id)
}

func (s *Service) discardVolume(ctx context.Context, reference string) error {
	name, key, _ := strings.Cut(reference, "/")
	pool, err := s.cfg.Pool(name)
	if _, ok := storage.ParseKey(key); err != nil || !ok {
		return errNotUnknown(reference)
	}
	unknown, err := s.findUnknown(ctx, pool)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(unknown, func(u *unknownVolume) bool { return u.volume.Key() == key })
	if at < 0 {
		return errNotUnknown(reference)
	}
	if unknown[at].isReplica() {
		return s.cfg.Storage.DeleteCheckpoints(ctx, pool, unknown[at].volume.Chain(), 0)
	}
	if err := s.stopUsers(ctx, unknown[at], unknown); err != nil {
		return err
	}
	var keys []string
	for _, u := range append(snapshotsDiscardedWith(s.cfg.Store.Local().View, unknown[at], unknown), unknown[at]) {
		if err := s.cfg.Storage.DeleteVolume(ctx, pool, u.volume); err != nil {
			return err
		}
		keys = append(keys, u.volume.Key())
	}
	return s.cfg.Storage.PruneRecords(ctx, pool, keys)
}

// stopUsers removes the container of a root volume. It refuses a volume that another running container may use.
func (s *Service) stopUsers(ctx context.Context, u *unknownVolume, unknown []*unknownVolume) error {
	if u.isSnapshot() {
		return nil
	}
	running, err := s.unknownContainers(ctx, nil)
	if err != nil {
		return err
	}
	view, err := s.read(ctx)
	if err != nil {
		return err
	}
	id, roots := u.instanceID(), map[string]int{}
	for _, other := range unknown {
		roots[other.instanceID()]++
	}
	row, hasRow := view.Instance(id)
	switch {
	case u.isRoot() && hasRow:
		found, err := s.cfg.Containers.Running(func(other string) bool { return other == id })
		if err == nil && len(found) > 0 && (u.rowRootMissing || row.MemberID != s.cfg.Store.ID()) {
			err = api.Errorf(api.InUse, "The instance %q is running from this volume", row.Name).WithHint("run incus admin recover, then delete the instance")
		}
		return err
	case u.isRoot() && roots[id] == 1 && (u.record != nil || slices.Contains(running, id)):
		return s.removeContainer(ctx, id)
	}
	for _, other := range running {
		if !u.isRoot() || other == id || u.record == nil && roots[other] == 0 {
			return api.Errorf(api.InUse, "An unknown container is running, and may use this volume").
				WithHint("recover it first, or kill it: incus admin recover discard %s%s", containerPrefix, other)
		}
	}
	return nil
}
