package spec

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// addVolume mounts the custom volume of a disk device. The mount is idmapped, so that each container sees the on-disk
// owners and its root can write there.
func addVolume(view *state.View, host Host, spec *runtime.Spec, i *state.Instance, name string, device map[string]string) error {
	m, err := diskMount(name, device)
	if err != nil {
		return err
	}
	row, err := view.VolumeFor(i, device)
	if err != nil {
		if m.Optional {
			return nil
		}
		return err
	}
	m.Source, err = host.MountVolume(row)
	if err != nil {
		return err
	}
	if _, subdir := state.SplitVolume(device["source"]); subdir != "" {
		m.Within, m.Source = m.Source, filepath.Join(m.Source, subdir)
	}
	m.Flags |= unix.MOUNT_ATTR_NODEV // another container may have created a device file there
	unmapped, _ := api.ParseBool(row.Config["security.unmapped"])
	m.Mapped = !unmapped
	spec.Mounts = append(spec.Mounts, m)
	return nil
}
