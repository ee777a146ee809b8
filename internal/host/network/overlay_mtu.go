package network

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"incusd/api"
)

// mtuOption is the content of optionsFile.
const mtuOption = "option:mtu,%d\n"

// lastOverlayMTU returns the MTU that an overlay had, which applies until the cluster's state is known.
func (m *Manager) lastOverlayMTU(n Network) int {
	mtu := defaultMTU - 50
	text, _ := os.ReadFile(filepath.Join(m.dir(n), optionsFile))
	_, _ = fmt.Sscanf(string(text), mtuOption, &mtu) // the file of a new overlay is missing or empty
	return usableMTU(n, mtu)
}

// usableMTU raises an MTU that would switch off a network's IPv6. An overlay's MTU and its configuration arrive separately,
// so for a moment they may not match.
func usableMTU(n Network, mtu int) int {
	if address(n, "ipv6.address") != "" {
		return max(mtu, MinIPv6MTU)
	}
	return mtu
}

// TooNarrowForIPv6 reports whether the bridge.mtu in a configuration rules out IPv6.
func TooNarrowForIPv6(config map[string]string) bool {
	mtu, err := strconv.Atoi(config["bridge.mtu"])
	return err == nil && mtu < MinIPv6MTU
}

// validateMTU rejects an IPv6 address on a bridge that is too narrow for it.
func validateMTU(config map[string]string) error {
	if !TooNarrowForIPv6(config) || address(Network{Config: config}, "ipv6.address") == "" {
		return nil
	}
	return api.Errorf(api.ConfigInvalid, "IPv6 needs a bridge.mtu of at least %d, not %s", MinIPv6MTU, config["bridge.mtu"]).
		WithHint("raise bridge.mtu, or also set ipv6.address=none")
}

func (o *overlay) mtu() int { return usableMTU(o.network, o.cluster.MTU) }

// standardMTU returns the MTU of a bridge that is not an overlay.
func standardMTU(n Network) int {
	if mtu, err := strconv.Atoi(n.Config["bridge.mtu"]); err == nil {
		return mtu
	}
	return defaultMTU
}

// reconcileMTU applies the overlay's MTU to the interfaces, and announces it by DHCP.
func (o *overlay) reconcileMTU() error {
	problems := o.m.resizeBridge(o.network, o.mtu())
	option := fmt.Sprintf(mtuOption, o.mtu())
	if text, _ := os.ReadFile(filepath.Join(o.m.dir(o.network), optionsFile)); string(text) != option {
		problems = errors.Join(problems, o.publish(optionsFile, option))
		o.m.servers.reload(o.network.ID)
	}
	return problems
}

// resizeBridge sets the MTU of a bridge, of its overlay's interfaces, and of its NICs inside running containers, which would
// otherwise send frames that the tunnel drops.
func (m *Manager) resizeBridge(n Network, mtu int) (problems error) {
	bridge, err := linkByName(n.Name)
	if err != nil {
		return err
	}
	links, err := retryDump(m.linkCache.List)
	if err != nil {
		return err
	}
	var nics map[string]nicRecord
	for _, link := range links {
		regainsIPv6 := link.Attrs().MTU < MinIPv6MTU && mtu >= MinIPv6MTU
		switch attrs := link.Attrs(); {
		case attrs.MTU == mtu:
		case attrs.Name == TunnelLink(n.Name), attrs.Name == HostLink(n.Name), attrs.Name == hostPort(n.Name):
			problems = errors.Join(problems, setMTU(link, strconv.Itoa(mtu)))
		case attrs.MasterIndex == bridge.Attrs().Index:
			if nics == nil {
				nics = m.nicRecords()
			}
			record, ours := nics[attrs.Name]
			if !ours {
				continue
			}
			// The container may be starting or stopping. The host end then keeps its MTU, so the next call retries.
			if err := m.resizeNIC(record.NIC, link, mtu); err != nil {
				m.cfg.Log.Warn("cannot set the MTU of a NIC", "network", n.Name, "id", record.NIC.Container, "device", record.NIC.Device, "err", err)
			}
		}
		if regainsIPv6 && link.Attrs().MasterIndex == bridge.Attrs().Index { // the kernel has reset the port's IPv6 settings
			problems = errors.Join(problems, disableIPv6(link.Attrs().Name))
		}
	}
	return errors.Join(problems, setMTU(bridge, strconv.Itoa(mtu)))
}

// nicRecords returns the readable records of all NICs, by the name of their host end.
func (m *Manager) nicRecords() map[string]nicRecord {
	records := map[string]nicRecord{}
	containers, _ := os.ReadDir(m.nicDir(""))
	for _, container := range containers {
		devices, _ := m.plugged(container.Name())
		for _, device := range devices {
			if record, ok, _ := m.readNICRecord(container.Name(), device); ok {
				records[record.Plugged.HostName] = record
			}
		}
	}
	return records
}

// resizeNIC sets the MTU of both ends of a NIC. The container's end keeps an MTU that its device sets.
func (m *Manager) resizeNIC(n NIC, outer netlink.Link, mtu int) error {
	outer, err := netlink.LinkByIndex(outer.Attrs().Index) // a cached link may name a former index or namespace of its peer
	if err != nil {
		return err
	}
	if n.MTU == 0 {
		handle, err := m.peerHandle(n, outer)
		if err != nil {
			return err
		}
		defer handle.Close()
		inner, err := handle.LinkByIndex(outer.Attrs().ParentIndex)
		if err != nil {
			return err
		}
		if inner.Type() != "veth" || inner.Attrs().ParentIndex != outer.Attrs().Index {
			return errors.New("the interface has left the container's network namespace")
		}
		if err := handle.LinkSetMTU(inner, mtu); err != nil {
			return err
		}
	}
	return netlink.LinkSetMTU(outer, mtu)
}

// peerHandle returns a handle for the network namespace that has the container's end of a NIC.
func (m *Manager) peerHandle(n NIC, outer netlink.Link) (*netlink.Handle, error) {
	if outer.Attrs().NetNsID < 0 {
		return &netlink.Handle{}, nil
	}
	namespace, err := netns.GetFromPid(m.cfg.ContainerPID(n.Container))
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	return netlink.NewHandleAt(namespace, unix.NETLINK_ROUTE)
}
