package instances

import (
	"errors"
	"fmt"
	"io/fs"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
)

// PermitRunning refuses a tenant a container of this member that was started with access to the host. The container keeps that
// access until it stops, also if an administrator has removed the setting from the instance or from a profile.
func (h *host) PermitRunning(tenant *state.Tenant, i *state.Instance) error {
	if tenant == nil {
		return nil
	}
	if status, err := h.status(i.ID); err != nil || !isActive(status) {
		return err
	}
	running, err := h.cfg.Runtime.RunningSpec(i.ID)
	if errors.Is(err, fs.ErrNotExist) { // it has just stopped
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the container's running configuration: %w", err)
	}
	started := i.Clone()
	started.Config = state.WithoutEmpty(lastingKeys(running))
	started.Profiles, started.Devices = nil, nil // devices are removed from a running container
	if err := tenant.PermitUse(started); err != nil {
		return api.AsError(err).WithHint("the container keeps that setting until it stops: incus stop %s", commandTarget(i))
	}
	return nil
}

// lastingKeys returns the keys that expose the host and cannot be changed in a running container, with the values that give s.
func lastingKeys(s runtime.Spec) map[string]string {
	keys := map[string]string{
		"raw.lxc": s.Raw, "raw.apparmor": s.AppArmor, "raw.idmap": idmap.RawLines(s.IDs), "raw.seccomp": s.Syscalls.Profile,
		"security.syscalls.allow": s.Syscalls.Allow,
	}
	if s.Syscalls.Unusual {
		keys["security.syscalls.deny_default"] = "false"
	}
	return keys
}
