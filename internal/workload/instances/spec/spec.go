// Package spec translates an instance's configuration and devices into a runtime.Spec and network.NICs.
//
// It reads the replicated state and inspects host paths. It changes neither, and knows nothing of an instance's lifecycle.
package spec

import (
	"maps"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
)

// Host has the paths on this member that a container needs. With the zero value, Build neither looks up nor mounts a volume.
type Host struct {
	// RootDir is the mount point of the instance's root volume.
	RootDir string
	// GuestDir has the socket of the guest API; empty for none.
	GuestDir string
	// MountVolume mounts a custom volume and returns its path.
	MountVolume func(volume *state.Entity) (string, error)
}

// A RejectFunc is called for each device that a container cannot have. It returns nil to omit the device, or an error
// to fail the translation.
type RejectFunc func(device string, err error) error

// Base returns the part of the spec that gives access to the container's files.
func Base(config map[string]string, i *state.Instance, rootDir string) runtime.Spec {
	spec := runtime.Spec{Name: i.ID, Root: filepath.Join(rootDir, "rootfs"), Privileged: isTrue(config["security.privileged"])}
	if !spec.Privileged {
		spec.IDs = idmap.Next(i)
	}
	return spec
}

// Build returns the spec of an instance's container, without its NICs.
func Build(view *state.View, i *state.Instance, host Host, reject RejectFunc) (spec runtime.Spec, err error) {
	config, devices := view.Expand(i)
	spec = Base(config, i, host.RootDir)
	spec.Hostname, spec.Architecture, spec.Environment = i.Name, i.Architecture, Environment(config)
	spec.Raw, spec.AppArmor, spec.Nesting = config["raw.lxc"], config["raw.apparmor"], isTrue(config["security.nesting"])
	spec.Modules, spec.CgroupVersion = runtime.Modules(config["linux.kernel_modules"]), config["image.requirements.cgroup"]
	if !api.IsApplication(config) {
		spec.Distribution = config["image.os"]
	}
	if host.GuestDir != "" && !isFalse(config["security.guestapi"]) {
		spec.Mounts = append(spec.Mounts, runtime.Mount{Source: host.GuestDir, Target: "/dev/incus", ReadOnly: true})
	}
	if spec.Limits, err = limits(config); err != nil {
		return spec, err
	}
	if view.LimitsMemory(i.Project) && swapsByDefault(config, spec.Limits) && runtime.CanLimitSwap() {
		spec.Limits.Swap = -1 // the project accounts for none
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
	spec.Syscalls.NoSubvolumes = view.ConfinesDisk(i.Project) // a new subvolume is outside the quota for a while
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if device["type"] == "disk" && isFalse(device["attached"]) && device["path"] != "/" {
			delete(devices, name)
			continue
		}
		err := addDevice(view, &spec, i, name, device)
		if err == nil && state.IsVolumeDevice(device) && host.MountVolume != nil {
			err = addVolume(view, host, &spec, i, name, device)
		}
		if err == nil {
			continue
		}
		if err := reject(name, err); err != nil {
			return spec, err
		}
	}
	spec.Limits.Disks, err = ioLimits(host, spec, devices, reject)
	return spec, err
}

// Environment returns the environment variables that an expanded configuration sets.
func Environment(config map[string]string) map[string]string {
	return withPrefix(config, "environment.")
}
