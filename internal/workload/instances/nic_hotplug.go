package instances

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// hotplug implements runtime.Plugs: it adds, changes and removes the NICs of a running container.
type hotplug struct {
	host *host
	// volatile collects the keys that change with the NICs.
	volatile map[string]string
}

// Plug creates the host side of a NIC that spec.RuntimeNIC has encoded.
func (h hotplug) Plug(ctx context.Context, encoded string) (link string, err error) {
	n, err := spec.DecodeNIC(encoded)
	if err != nil {
		return "", err
	}
	plugged, err := h.host.plugFenced(ctx, n)
	h.volatile[hostNameKey(n.Device)] = plugged.HostName
	return plugged.Link, err
}

// Unplug removes what Plug has created.
func (h hotplug) Unplug(ctx context.Context, encoded string) error {
	n, err := spec.DecodeNIC(encoded)
	if err != nil {
		return err
	}
	h.volatile[hostNameKey(n.Device)] = ""
	return h.host.cfg.NICs.Unplug(ctx, n.Container, n.Device)
}

// Keeps reports whether Adjust can turn one NIC into the other without replugging it.
func (h hotplug) Keeps(from, to string) bool {
	a, errA := spec.DecodeNIC(from)
	b, errB := spec.DecodeNIC(to)
	plugged, _, err := h.host.cfg.NICs.PluggedHost(b.Container, b.Device)
	if err == nil && plugged.Network == b.Parent && b.Parent != "" {
		a.Parent = b.Parent // the NIC is on that bridge already, which a join has renamed
	}
	a.Settings, b.Settings = network.Settings{}, network.Settings{}
	return errA == nil && errB == nil && reflect.DeepEqual(a, b)
}

// Adjust changes the settings of a plugged NIC.
func (h hotplug) Adjust(ctx context.Context, to string) error {
	n, err := spec.DecodeNIC(to)
	if err != nil {
		return err
	}
	h.host.cfg.ACLs.Refresh(ctx)
	done, err := h.host.cfg.NICs.Adjust(ctx, n)
	if err == nil && !done {
		return errors.New("the interface cannot be changed while the container holds it: restart the container")
	}
	return err
}

// checkBridgeNames rejects the NICs whose bridge a join has not yet renamed on this host. They stay as they are, since replacing them
// would fail, and leave the container with an interface that has no address.
func (r *runner) checkBridgeNames(view *state.View, i *state.Instance, reject func(device string, err error) error) error {
	_, devices := view.Expand(i)
	for name, device := range devices {
		bridge := view.BridgeOf(i.Project, device)
		if bridge == nil || bridge.Members[i.MemberID].Status == state.EntityCreated {
			continue
		}
		plugged, _, err := r.cfg.NICs.PluggedHost(i.ID, name)
		if err != nil || plugged.NetworkID != bridge.ID || plugged.Network == bridge.Name {
			continue
		}
		if err := reject(name, fmt.Errorf("the bridge of network %q still has the name %q", bridge.Name, plugged.Network)); err != nil {
			return err
		}
	}
	return nil
}
