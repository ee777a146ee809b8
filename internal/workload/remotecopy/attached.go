package remotecopy

import (
	"context"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// The custom volumes of an instance do not move to another cluster with it, and its disks mount the target's volumes of the same
// names. So that it does not continue on old or unrelated data, the target of a move first compares those with the source's.

// digestTimeout bounds the wait for a peer that is reading volumes. Heartbeats detect a dead one.
const digestTimeout = 12 * time.Hour

// digests has the results of storage.Manager.Digest for the volumes of some disks, by the names of the disks. The target's request has
// only the names.
type digests struct {
	Disks map[string]uint64 `json:"disks"`
}

func (s *session) awaitDigests(ctx context.Context, timeout time.Duration) (map[string]uint64, error) {
	select {
	case d := <-s.digests:
		return d.Disks, nil
	case <-time.After(timeout):
		return nil, api.Errorf(api.Timeout, "The %s server did not compare the attached volumes within %s", s.peer(), timeout)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// digestDisks reads the custom volumes of those of an instance's own disks that are in wanted.
func (s *Service) digestDisks(ctx context.Context, view *state.View, i *state.Instance, wanted map[string]uint64) (map[string]uint64, error) {
	byDisk, byVolume := map[string]uint64{}, map[string]uint64{}
	for name, disk := range i.Devices {
		if _, ok := wanted[name]; !ok || !state.IsVolumeDevice(disk) {
			continue
		}
		row, err := view.VolumeFor(i, disk)
		if err != nil { // the disk is optional
			continue
		}
		if _, isRead := byVolume[row.ID]; !isRead {
			pool, volume, err := s.cfg.Entities.LocalVolume(row)
			if err != nil {
				return nil, err
			}
			if byVolume[row.ID], err = s.cfg.Storage.Digest(ctx, pool, volume); err != nil {
				return nil, err
			}
		}
		byDisk[name] = byVolume[row.ID]
	}
	return byDisk, nil
}

// serveDigests is the source's part of compareVolumes. It returns when the target is ready for the transfer.
func (s *Service) serveDigests(ctx context.Context, session *session, view *state.View, i *state.Instance) error {
	if !session.hasDigests {
		return nil
	}
	wanted, err := session.awaitDigests(ctx, offerTimeout)
	if err != nil || len(wanted) == 0 {
		return err
	}
	session.progress("Comparing the attached volumes")
	found, err := s.digestDisks(ctx, view, i, wanted)
	if err != nil {
		return err
	}
	if err := session.send(message{Digests: &digests{found}}); err != nil {
		return err
	}
	_, err = session.awaitDigests(ctx, digestTimeout)
	return err
}

// compareVolumes fails unless the volumes of some disks of the drafted instance i equal those of the source. It answers every offer of
// an instance, because the source waits for a request without disks.
func (s *Service) compareVolumes(ctx context.Context, session *session, view *state.View, i *state.Instance, disks []string) error {
	if len(disks) > 0 {
		if err := s.checkDigests(ctx, session, view, i, disks); err != nil {
			return err
		}
	}
	if !session.hasDigests {
		return nil
	}
	return session.send(message{Digests: new(digests)})
}

func (s *Service) checkDigests(ctx context.Context, session *session, view *state.View, i *state.Instance, disks []string) error {
	if !session.hasDigests {
		return errOtherVolume(i, disks[0], "cannot be compared with the instance's, because the source runs an earlier release")
	}
	wanted := map[string]uint64{}
	for _, name := range disks {
		wanted[name] = 0
	}
	if err := session.send(message{Digests: &digests{wanted}}); err != nil {
		return err
	}
	session.progress("Comparing the attached volumes")
	own, err := s.digestDisks(ctx, view, i, wanted)
	if err != nil {
		return err
	}
	sent, err := session.awaitDigests(ctx, digestTimeout)
	if err != nil {
		return err
	}
	for _, name := range disks {
		if digest, ok := sent[name]; !ok || digest != own[name] {
			return errOtherVolume(i, name, "differs from the instance's")
		}
	}
	return nil
}

func errOtherVolume(i *state.Instance, disk, problem string) error {
	source := i.Devices[disk]["source"]
	volume, _ := state.SplitVolume(source)
	return api.Errorf(api.Conflict, "The target's volume %q %s", volume, problem).
		WithHint("stop the instance, copy its volume there under another name, and add -d %s,source=VOLUME; if the target's volume is only "+
			"an old copy, overwrite it with incus storage volume copy --refresh; or use it as it is, with -d %[1]s,source=%s", disk, source)
}

// inheritedDisks returns the disks of a drafted instance that would write to a volume only because it has the name of the source's.
func inheritedDisks(view *state.View, i *state.Instance, o *offer, chosen []string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(i.Devices)), func(name string) bool {
		disk, original := i.Devices[name], o.Instance.Devices[name]
		isInherited := state.IsVolumeDevice(original) && disk["source"] == original["source"]
		if !isInherited || !state.IsWritableVolumeDevice(disk) || slices.Contains(chosen, name) {
			return true
		}
		_, err := view.VolumeFor(i, disk)
		return err != nil // the disk is optional
	})
}
