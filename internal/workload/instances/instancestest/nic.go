package instancestest

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"incusd/internal/host/network"
)

// CheckNIC refuses a parent that is missing.
func (m *Host) CheckNIC(n network.NIC) error {
	if m.lacks(n.Parent) {
		return fmt.Errorf("the parent %q is missing", n.Parent)
	}
	return nil
}

// Plug records a NIC.
func (m *Host) Plug(_ context.Context, n network.NIC) (network.Plugged, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nics[n.Container+"/"+n.Device] = n
	m.indexes[n.Container+"/"+n.Device]++
	return network.Plugged{Link: "p-" + n.Device, HostName: "veth-" + n.Device}, nil
}

// Adjust records the new settings of a NIC.
func (m *Host) Adjust(ctx context.Context, n network.NIC) (done bool, err error) {
	_, err = m.Plug(ctx, n)
	return err == nil, err
}

// Unplug removes a NIC, or all NICs of a container if device is empty.
func (m *Host) Unplug(_ context.Context, container, device string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.nics, func(_ string, n network.NIC) bool {
		return n.Container == container && (device == "" || device == n.Device)
	})
	return nil
}

// Plugged lists the NICs of all containers, by container name and device name.
func (m *Host) Plugged() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.nics))
}

// Reserve does nothing: the fake assigns no addresses.
func (m *Host) Reserve(string, string, map[string]network.Host) error { return nil }

// Retained returns nothing: there is no DHCP server.
func (m *Host) Retained() []network.Retained { return nil }

// ReleaseLeases does nothing.
func (m *Host) ReleaseLeases(...network.Retained) error { return nil }

// RefreshCarrier does nothing.
func (m *Host) RefreshCarrier(string, string) error { return nil }

// HostLinks returns an interface for each NIC of a container. Its name is that of Plugged, and its index is new at every Plug.
func (m *Host) HostLinks(container string) (map[string]int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	links := map[string]int{}
	for name, n := range m.nics {
		if n.Container == container {
			links[name] = m.indexes[name]
		}
	}
	return links, nil
}
