package network

import (
	"net"
	"slices"
	"strings"

	"incusd/api"
)

// CheckNICAddresses rejects static addresses of a NIC device that its bridge cannot assign. bridge is nil for an
// unmanaged one. before is the device's previous configuration, if any: an unchanged address is accepted, so that the
// device stays editable. It fails with api.BadRequest.
func CheckNICAddresses(bridge *Network, before, device map[string]string) error {
	for _, family := range []string{"ipv4", "ipv6"} {
		key, filter := family+".address", "security."+family+"_filtering"
		static, _, isCIDR := strings.Cut(device[key], "/")
		if device[key] == "" || device[key] == "none" || same(before, device, []string{key, filter, "network", "parent"}) {
			continue
		}
		filtered, _ := api.ParseBool(device[filter])
		withoutDHCP := filtered || isCIDR
		if bridge != nil {
			if err := checkStatic(normalized(*bridge), family, static, withoutDHCP); err != nil {
				return err
			}
		} else if device["nictype"] == "bridged" && !withoutDHCP {
			return api.Errorf(api.BadRequest, "Cannot use manually specified %s when using unmanaged parent bridge", key).
				WithHint("configure the address in the container or in the DHCP server of %s", device["parent"])
		}
	}
	return nil
}

// CheckNICGateways rejects a changed gateway of a NIC device whose address is not in CIDR form. It fails with api.BadRequest.
func CheckNICGateways(before, device map[string]string) error {
	for _, family := range []string{"ipv4", "ipv6"} {
		key, gateway := family+".address", family+".gateway"
		hasGateway := device[gateway] != "" && device[gateway] != "none" && !slices.Contains([]string{"ipvlan", "routed"}, device["nictype"])
		if hasGateway && !strings.Contains(device[key], "/") && !same(before, device, []string{key, gateway}) {
			return api.Errorf(api.BadRequest, "%q requires %q to be set to a CIDR value", gateway, key)
		}
	}
	return nil
}

func checkStatic(n Network, family, static string, withoutDHCP bool) error {
	key, ip := family+".address", net.ParseIP(static)
	own, subnet, err := net.ParseCIDR(n.Config[key])
	off := err != nil || n.Config[family+".dhcp"] == "false"
	switch {
	case err == nil && !subnet.Contains(ip):
		return api.Errorf(api.BadRequest, "Device IP address %q not within network %q subnet", static, n.Name).
			WithHint("the subnet is %s", subnet)
	case err == nil && own.Equal(ip):
		return api.Errorf(api.BadRequest, "IP address %q is assigned to parent managed network device %q", static, n.Name)
	case withoutDHCP:
	case family == "ipv4" && off:
		return api.Errorf(api.BadRequest,
			"Cannot specify %q when DHCP is disabled (unless using security.ipv4_filtering) on network %q", key, n.Name)
	case family == "ipv6" && (off || n.Config["ipv6.dhcp.stateful"] != "true"):
		return api.Errorf(api.BadRequest,
			`Cannot specify %q when DHCP or "ipv6.dhcp.stateful" are disabled (unless using security.ipv6_filtering) on network %q`, key,
			n.Name).
			WithHint("incus network set %s ipv6.dhcp.stateful=true", n.Name)
	}
	return nil
}
