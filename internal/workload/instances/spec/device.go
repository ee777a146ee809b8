package spec

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// addDevice adds a device to the spec, or refuses it.
func addDevice(view *state.View, spec *runtime.Spec, i *state.Instance, name string, device map[string]string) error {
	unsupported := func(what string) error { return unsupportedDevice(i, name, what) }
	switch option := schema.BlockingOption(device); {
	case device["type"] == "none":
		return nil
	case option == "type":
		return unsupported(fmt.Sprintf("devices of type %q", device["type"]))
	case slices.Contains([]string{"source", "nictype", "propagation"}, option):
		return unsupported(fmt.Sprintf("%ss with the %s %q", device["type"], option, device[option]))
	case option != "":
		return unsupported(fmt.Sprintf("%ss with the key %q", device["type"], option))
	}
	if isUnixDevice(device) {
		return addUnixDevice(spec, name, device)
	}
	if device["type"] == "proxy" { // started separately
		_, err := Proxy(view, i, device)
		return err
	}
	if device["type"] == "disk" {
		if device["path"] == "/" || state.IsVolumeDevice(device) {
			return nil
		}
		m, err := diskMount(name, device)
		if err != nil {
			return err
		}
		if err := view.PermitShift(i.Project, device); err != nil {
			return err
		}
		if m.Memory != nil {
			m.Memory.Public = i.IsApplication() && device["initial.mode"] == "" // as in Docker
		}
		m.Within = view.DiskBaseDir(i.Project, m.Source)
		m.NoSetuid = isFalse(device["security.setuid"]) && !m.ReadOnly
		if m.NoSetuid && spec.Syscalls.Profile+spec.Syscalls.Allow != "" {
			return api.Errorf(api.BadRequest, "security.setuid=false would have no effect with raw.seccomp or security.syscalls.allow").
				WithHint("unset that key, or the disk's security.setuid")
		}
		spec.Syscalls.NoSetuid = spec.Syscalls.NoSetuid || m.NoSetuid
		spec.Mounts = append(spec.Mounts, m)
		return CheckSource(view, i, name, device)
	}
	_, err := NIC(view, i, name, device) // NICs are plugged separately
	return err
}

// unsupportedDevice is the error for a device that the container would otherwise silently lack.
func unsupportedDevice(i *state.Instance, name, what string) error {
	return api.Errorf(api.NotImplemented, "This version does not support %s in containers", what).
		WithHint("remove the device, or hide that of a profile: incus config device add %s %s none", i.Name, name)
}

// IsOptional reports whether an instance may start without a device.
func IsOptional(device map[string]string) bool {
	return isFalse(device["required"]) || isTrue(device["optional"])
}

// parseNumbers parses those of a device's numeric options that are set. Modes are octal.
func parseNumbers(device map[string]string, options map[string]*uint32) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if device[key] == "" {
			continue
		}
		base := 10
		if strings.HasSuffix(key, "mode") {
			base = 8
		}
		n, err := strconv.ParseUint(device[key], base, 32)
		if err != nil {
			return api.Errorf(api.BadRequest, "Invalid value for device option %q: %q", key, device[key])
		}
		*options[key] = uint32(n)
	}
	return nil
}
