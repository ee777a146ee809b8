package instances

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// spec says what the container of an instance is to be, or refuses to start it.
func (s *Service) spec(ctx context.Context, view *raftstore.View, i *state.Instance) (runtime.Spec, error) {
	config, _ := view.Expand(i)
	if protected, _ := api.ParseBool(config["security.protection.start"]); protected {
		return runtime.Spec{}, api.Errorf(api.BadRequest, "Instance has startup protection enabled")
	}
	if err := cmp.Or(rejectUnsupported(config), checkImageRequirements(config)); err != nil {
		return runtime.Spec{}, err
	}
	i, err := s.settleIDs(ctx, view, i)
	if err != nil {
		return runtime.Spec{}, err
	}
	return s.wanted(ctx, view, i, func(name string, err error) error {
		return fmt.Errorf("Failed start validation for device %q: %w", name, err) //nolint // text of the protocol
	})
}

// wanted is what the container of an instance is to be. Devices that it cannot have are left out unless refuse, which is
// told why, returns an error.
func (s *Service) wanted(ctx context.Context, view *raftstore.View, i *state.Instance, refuse func(device string, err error) error) (runtime.Spec, error) {
	config, all := view.Expand(i)
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return runtime.Spec{}, err
	}
	if err := s.cfg.Roots.ResizeRoot(ctx, pool, root); err != nil { // a profile may have another size now
		return runtime.Spec{}, err
	}
	folder, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return runtime.Spec{}, err
	}
	spec := runtime.Spec{
		Name: nameOf(i), Hostname: i.Name, Root: filepath.Join(folder, "rootfs"),
		Environment: below(config, "environment."), Raw: config["raw.lxc"], AppArmor: config["raw.apparmor"],
		Architecture: i.Architecture, Modules: runtime.Modules(config["linux.kernel_modules"]), CgroupVersion: config["image.requirements.cgroup"],
	}
	if s.cfg.Guest != "" && !isFalse(config["security.guestapi"]) {
		spec.Mounts = append(spec.Mounts, runtime.Mount{Source: s.cfg.Guest, Target: "/dev/incus", ReadOnly: true})
	}
	spec.Privileged, _ = api.ParseBool(config["security.privileged"])
	if !spec.Privileged {
		spec.IDs = idsOf(i)
	}
	spec.Nesting, _ = api.ParseBool(config["security.nesting"])
	if spec.Limits, err = limits(config); err != nil {
		return spec, err
	}
	if spec.Kernel, err = kernel(config); err != nil {
		return spec, err
	}
	if spec.Credentials, err = credentials(config); err != nil {
		return spec, err
	}
	if spec.Syscalls, err = syscalls(config); err != nil {
		return spec, err
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name]["type"] == "disk" && isFalse(all[name]["attached"]) && all[name]["path"] != "/" {
			delete(all, name)
			continue
		}
		err := addDevice(view, &spec, i, name, all[name])
		if err == nil && state.IsVolumeDevice(all[name]) {
			err = s.addVolume(ctx, view, &spec, i, name, all[name])
		}
		if err == nil {
			continue
		}
		if err := refuse(name, err); err != nil {
			return spec, err
		}
	}
	spec.Limits.Disks, err = throttles(spec, all, refuse)
	return spec, err
}

// checkImageRequirements refuses a configuration in which the instance's image does not work.
func checkImageRequirements(config map[string]string) error {
	switch {
	case isTrue(config["image.requirements.nesting"]) && !isTrue(config["security.nesting"]):
		return api.Errorf(api.BadRequest, "The image used by this instance requires nesting. Please set security.nesting=true on the instance")
	case isFalse(config["image.requirements.privileged"]) && isTrue(config["security.privileged"]):
		return api.Errorf(api.BadRequest, "The image used by this instance is incompatible with privileged containers. Please unset security.privileged on the instance")
	}
	return nil
}

func isTrue(value string) bool {
	on, _ := api.ParseBool(value)
	return on
}

// isFalse reports whether a key is set to false; an unset key is not.
func isFalse(value string) bool {
	on, set := api.ParseBool(value)
	return set && !on
}
