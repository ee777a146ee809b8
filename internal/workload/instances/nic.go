package instances

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// plugNICs creates the host side of an instance's NICs. It returns the NICs for the runtime, and the volatile keys with their
// host-side names. After an error the caller unplugs.
func (r *runner) plugNICs(ctx context.Context, view *state.View, i *state.Instance) (nics []runtime.NIC, hostNames map[string]string, err error) {
	_, devices := view.Expand(i)
	attached := slices.DeleteFunc(slices.Sorted(maps.Keys(devices)), func(name string) bool { return !spec.IsAttachedNIC(devices[name]) })
	hostNames = map[string]string{}
	for _, name := range attached {
		nic, hostName, err := r.plug(ctx, view, i, name, devices[name])
		if err != nil {
			return nil, nil, fmt.Errorf("Failed to start device %q: %w", name, err) //nolint // text of the protocol
		}
		nics = append(nics, nic)
		hostNames[hostNameKey(name)] = hostName
	}
	return nics, hostNames, nil
}

// plug creates the host side of one NIC. hostName is empty if no interface stays on the host.
func (r *runner) plug(ctx context.Context, view *state.View, i *state.Instance, name string, device map[string]string) (nic runtime.NIC, hostName string, err error) {
	n, err := spec.NIC(view, i, name, device)
	if err != nil {
		return nic, "", err
	}
	if bridge := view.BridgeOf(i.Project, device); bridge != nil && !bridge.IsOverlay() {
		if view.FiltersAddresses(i.Project) { // a profile or a volatile key could give a running container a neighbor's MAC address
			if err := validate.NICAtStart(view, i, name, device, r.cfg.Log); err != nil {
				return nic, "", err
			}
		}
		if err := r.cfg.NICs.Reserve(bridge.ID, bridge.Name, spec.Reservations(view, i, bridge)); err != nil {
			return nic, "", err
		}
	}
	if nic, err = spec.RuntimeNIC(i, device, n); err != nil {
		return nic, "", err
	}
	plugged, err := r.plugFenced(ctx, n)
	nic.Link = plugged.Link
	return nic, plugged.HostName, err
}

// unplug removes the host side of a stopped container's NICs. A failure holds up nothing else, and is retried.
func (r *runner) unplug(ctx context.Context) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	r.setMounted(r.id, nil)
	err := r.removeDevices(ctx)
	r.cleanup.unplugged = err == nil
	if err != nil {
		r.cfg.Log.Warn("cannot remove the NICs of a stopped container; retrying", "id", r.id, "err", err)
		r.cleanup.unplugRetry = time.Now().Add(configRetryInterval)
	}
}

// refreshCarriers updates the link state of the NICs that a container has just received. volatile has their host names.
func (r *runner) refreshCarriers(i *state.Instance, volatile map[string]string) {
	for key := range volatile {
		if device, ok := hostNameKeyDevice(key); ok {
			if err := r.cfg.NICs.RefreshCarrier(i.ID, device); err != nil {
				r.cfg.Log.Warn("cannot refresh the link state of a NIC", "instance", i.Name, "project", i.Project, "device", device, "err", err)
			}
		}
	}
}

// hostNameKey returns the volatile key with the host-side name of a NIC.
func hostNameKey(device string) string { return "volatile." + device + ".host_name" }

// hostNameKeyDevice is the inverse of hostNameKey.
func hostNameKeyDevice(key string) (device string, ok bool) {
	device, ok = spec.NICOfKey(key)
	return device, ok && key == hostNameKey(device)
}
