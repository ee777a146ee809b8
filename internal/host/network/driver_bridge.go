package network

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// bridgeDriver implements a Linux bridge on each member, with NAT, DHCP and DNS. With bridge.mode=overlay, VXLAN tunnels
// connect the members' bridges; see overlay.go.
type bridgeDriver struct{}

// validateName requires a name that the bridge interface can have.
func (bridgeDriver) validateName(name string) error {
	invalid := func(format string, args ...any) error {
		return api.Errorf(api.NameInvalid, "Invalid network name: "+format, args...).
			WithHint("use 2 to 15 letters, digits, dots, dashes and underscores, with a letter or digit at both ends")
	}
	switch {
	case name == "all" || name == "default":
		return api.Errorf(api.NameInvalid, "Invalid network name: the kernel reserves the interface name %q", name).
			WithHint("choose another name, such as incusbr0")
	case len(name) < 2:
		return invalid("Network interface is too short (minimum 2 characters)")
	case strings.Contains(strconv.Quote(name), `\`):
		return invalid("Network interface contains a character that firewall rules cannot name")
	case len(name) > 15:
		return invalid("Network interface is too long (maximum 15 characters)")
	}
	if err := checkInterfaceName(name); err != nil {
		return invalid("%v", err)
	}
	return nil
}

func (bridgeDriver) validate(config, stored map[string]string) error {
	return cmp.Or(validateOverlay(config), validateMTU(config), checkRouterRanges(config, stored))
}

func (bridgeDriver) createdLinks(n Network) []string {
	names := []string{n.Name}
	for _, p := range ports(n) {
		if p.parent != "" {
			names = append(names, p.name)
		}
	}
	return names
}

func (bridgeDriver) requiredLinks(n Network) []string {
	var names []string
	for _, p := range ports(n) {
		if p.parent != "" {
			names = append(names, p.parent)
		} else {
			names = append(names, p.name)
		}
	}
	return names
}

func (bridgeDriver) attachment(n Network) Attachment {
	return Attachment{Kind: "bridged", Parent: n.Name}
}

func (bridgeDriver) checkLinks(m *Manager, n Network, formerName string) error {
	return m.checkBridge(n, formerName)
}

func (bridgeDriver) checkConflicts(m *Manager, before, next Network) error {
	// Only here are the cluster-wide and the member-specific keys combined.
	if err := validateOverlay(next.Config); err != nil {
		return err
	}
	if err := m.checkOverlay(before, next); err != nil {
		return err
	}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if address(next, key) == address(before, key) {
			continue
		}
		if err := checkAddress(next, key); err != nil {
			return err
		}
	}
	added := slices.DeleteFunc(routedSubnets(next), func(s string) bool { return slices.Contains(routedSubnets(before), s) })
	return checkRoutes(next.Name, added...)
}

func (bridgeDriver) pruneLinks(before, next Network) error {
	for _, p := range ports(before) {
		if !slices.Contains(ports(next), p) {
			if err := detach(p.name, before); err != nil {
				return err
			}
		}
	}
	link, err := find(next.Name)
	if err != nil || link == nil {
		return err
	}
	if before.Config[snoopingKey] != "" && next.Config[snoopingKey] == "" {
		if err := setSnooping(link, "true"); err != nil {
			return err
		}
	}
	if before.Config["bridge.mtu"] == "" || next.Config["bridge.mtu"] != "" || isOverlay(next) {
		return nil
	}
	return setMTU(link, strconv.Itoa(defaultMTU))
}

func (bridgeDriver) setRules(ctx context.Context, m *Manager, n Network) error {
	return m.setBridgeRules(ctx, n)
}

func (bridgeDriver) startServices(ctx context.Context, m *Manager, n Network) error {
	tunnelErr := m.startOverlay(ctx, n)
	if err := m.startServer(n); err != nil || tunnelErr == nil {
		return err
	}
	return DegradedError{tunnelErr}
}

func (bridgeDriver) stopServices(m *Manager, n Network) error { return m.stopServer(n) }

func (bridgeDriver) checkEffective(n Network) error {
	if err := checkDHCPRanges(n); err != nil {
		return err
	}
	return checkRoutes(n.Name, routedSubnets(n)...)
}
