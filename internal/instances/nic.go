package instances

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/instances/spec"
	"incusd/internal/instances/validate"
	"incusd/internal/network"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// NICs makes what the network interfaces of containers need on this machine; *network.Manager does.
type NICs interface {
	Plug(ctx context.Context, n network.NIC) (network.Plugged, error)
	Unplug(ctx context.Context, container, device string) error
	Reserve(networkID, network string, hosts map[string]network.Host) error
	Adjust(ctx context.Context, n network.NIC) (done bool, err error)
	RefreshCarrier(container, device string) error
	Retained() []network.Retained
	ReleaseLeases(r network.Retained) error
}

// launch starts the container of an instance, with its network interfaces. It returns the volatile keys that say what it
// has on this machine.
func (s *Service) launch(ctx context.Context, view *raftstore.View, i *state.Instance, container runtime.Spec) (volatile map[string]string, err error) {
	i = i.Clone()
	if volatile, err = spec.AssignNICs(view.View, i); err != nil { // a profile may have got one
		return nil, err
	}
	_, all := view.Expand(i)
	attached := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !spec.IsAttachedNIC(all[name]) })
	for _, name := range attached {
		if err := validate.NICAtStart(view.View, i, name, all[name], s.cfg.Log); err != nil {
			return nil, fmt.Errorf("Failed start validation for device %q: %w", name, err) //nolint // text of the protocol
		}
	}
	for _, name := range attached {
		nic, hostName, err := s.plug(ctx, view, i, name, all[name])
		if err != nil {
			s.unplugAll(ctx, i.ID)
			return nil, fmt.Errorf("Failed to start device %q: %w", name, err) //nolint // text of the protocol
		}
		container.NICs = append(container.NICs, nic)
		volatile["volatile."+name+".host_name"] = hostName
	}
	if err := s.cfg.Runtime.Start(ctx, container); err != nil {
		s.unplugAll(ctx, i.ID)
		return nil, fmt.Errorf("start instance %q: %w", i.Name, err)
	}
	s.refreshCarriers(i, volatile)
	return volatile, nil
}

// refreshCarriers updates the link state of the NICs that a container has just received. volatile has their host names.
func (s *Service) refreshCarriers(i *state.Instance, volatile map[string]string) {
	for key := range volatile {
		if device, ok := spec.NICOfKey(key); ok && strings.HasSuffix(key, ".host_name") {
			if err := s.cfg.NICs.RefreshCarrier(nameOf(i), device); err != nil {
				s.cfg.Log.Warn("cannot refresh the link state of a NIC", "instance", i.Name, "project", i.Project, "device", device, "err", err)
			}
		}
	}
}

// plug makes everything that a network interface of an instance needs on this machine. The caller then gives the
// interface to the container. hostName is for the volatile key of that name; it is empty if nothing of the interface
// stays on this machine.
func (s *Service) plug(ctx context.Context, view *raftstore.View, i *state.Instance, name string, device map[string]string) (nic runtime.NIC, hostName string, err error) {
	n, err := spec.NIC(view.View, i, name, device)
	if err != nil {
		return nic, "", err
	}
	if bridge := view.BridgeOf(i.Project, device); bridge != nil {
		if err := s.cfg.NICs.Reserve(bridge.ID, bridge.Name, spec.Reservations(view.View, i, bridge)); err != nil {
			return nic, "", err
		}
	}
	if nic, err = spec.RuntimeNIC(i, device, n); err != nil {
		return nic, "", err
	}
	plugged, err := s.cfg.NICs.Plug(ctx, n)
	nic.Link = plugged.Link
	return nic, plugged.HostName, err
}

// unplug removes what plug has made for an interface. The container has ended, or has given the interface back. It is
// harmless if nothing is left. DHCP leases end only if the instance or the device has been deleted.
func (s *Service) unplug(ctx context.Context, id, name string) error {
	defer s.releaseLeases(ctx, id)
	return s.cfg.NICs.Unplug(ctx, id, name)
}

// unplugAll removes what plug has made for a container that has ended. What cannot be removed now is removed before the
// next start of the container, and when it is deleted.
func (s *Service) unplugAll(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTime)
	defer cancel()
	if err := s.unplug(ctx, id, ""); err != nil {
		s.cfg.Log.Warn("what the network interfaces of a container had on this machine is not removed yet", "id", id, "err", err)
	}
}

// unplugEnded removes what is left of a container that ended while no daemon ran.
func (s *Service) unplugEnded(ctx context.Context, id string) error {
	end, err := s.begin(id, "release")
	if err != nil {
		return nil // whoever starts or deletes it removes that first
	}
	defer end()
	now, err := s.cfg.Runtime.State(id)
	if err != nil || now.Status != api.Stopped {
		return err
	}
	return s.unplug(ctx, id, "")
}

// withoutHostNames returns the volatile keys that end with a run of the instance, without values.
func withoutHostNames(i *state.Instance) map[string]string {
	unset := map[string]string{}
	for key := range i.Config {
		if _, ok := spec.NICOfKey(key); ok && strings.HasSuffix(key, ".host_name") {
			unset[key] = ""
		}
	}
	return unset
}
