package instancestest

import (
	"context"
	"maps"
	"slices"

	"incusd/internal/network"
)

// Plug remembers a network interface.
func (m *Machine) Plug(_ context.Context, n network.NIC) (network.Plugged, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nics[n.Container+"/"+n.Device] = n
	return network.Plugged{Link: "p-" + n.Device, HostName: "veth-" + n.Device}, nil
}

// Adjust remembers what a network interface is now.
func (m *Machine) Adjust(ctx context.Context, n network.NIC) (done bool, err error) {
	_, err = m.Plug(ctx, n)
	return err == nil, err
}

// Unplug forgets a network interface, or all of a container if device is empty.
func (m *Machine) Unplug(_ context.Context, container, device string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.nics, func(_ string, n network.NIC) bool {
		return n.Container == container && (device == "" || device == n.Device)
	})
	return nil
}

// Plugged lists the network interfaces of all containers, by the container's name and the device's.
func (m *Machine) Plugged() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.nics))
}

// Reserve does nothing: no addresses are given here.
func (m *Machine) Reserve(string, string, map[string]network.Host) error { return nil }

// Retained returns nothing: there is no DHCP server.
func (m *Machine) Retained() []network.Retained { return nil }

// ReleaseLeases does nothing.
func (m *Machine) ReleaseLeases(network.Retained) error { return nil }

// RefreshCarrier does nothing.
func (m *Machine) RefreshCarrier(string, string) error { return nil }
