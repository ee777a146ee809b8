package instances

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// addVolume shows a container the custom volume that a disk device names. Its files belong inside to the IDs that they
// have on the disk, so that root of every container can write there.
func (s *Service) addVolume(ctx context.Context, view *raftstore.View, spec *runtime.Spec, i *state.Instance, name string, device map[string]string) error {
	shown, err := mount(name, device)
	if err != nil {
		return err
	}
	row, err := view.VolumeFor(i, device)
	if err != nil {
		if shown.Optional {
			return nil
		}
		return err
	}
	pool, err := s.cfg.Pool(row.Pool)
	if err != nil {
		return err
	}
	shown.Source, err = s.cfg.Roots.MountVolume(ctx, pool, storage.Volume{ID: row.ID, Project: row.Project, Name: row.Name, ContentType: row.Type, Config: row.Config})
	if err != nil {
		return err
	}
	if _, folder := state.SplitVolume(device["source"]); folder != "" {
		shown.Within, shown.Source = shown.Source, filepath.Join(shown.Source, folder)
	}
	shown.Flags |= unix.MOUNT_ATTR_NODEV // another container may have made a device there
	unmapped, _ := api.ParseBool(row.Config["security.unmapped"])
	shown.Mapped = !unmapped
	spec.Mounts = append(spec.Mounts, shown)
	return nil
}
