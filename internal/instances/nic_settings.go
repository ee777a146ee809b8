package instances

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// settingsOf reads what of a network interface can change while the container has it, apart from its host.
func settingsOf(device map[string]string) (network.Settings, error) {
	var s network.Settings
	for _, key := range []string{"ipv4.routes", "ipv6.routes"} {
		s.Routes = append(s.Routes, api.ParseList(device[key])...)
	}
	// Without a managed network nobody gives the addresses out, but filters know them.
	s.Host.IPv4, s.Host.IPv6 = fixed(device["ipv4.address"]), fixed(device["ipv6.address"])
	var err error
	if s.Ingress, err = bytesPerSecond(cmp.Or(device["limits.max"], device["limits.ingress"])); err != nil {
		return s, err
	}
	if s.Egress, err = bytesPerSecond(cmp.Or(device["limits.max"], device["limits.egress"])); err != nil {
		return s, err
	}
	s.Filter.MAC, _ = api.ParseBool(device["security.mac_filtering"])
	s.Filter.IPv4, _ = api.ParseBool(device["security.ipv4_filtering"])
	s.Filter.IPv6, _ = api.ParseBool(device["security.ipv6_filtering"])
	s.Isolated, _ = api.ParseBool(device["security.port_isolation"])
	connected, said := api.ParseBool(device["connected"])
	s.Unplugged = said && !connected
	return s, nil
}

// fixed returns the address of a key whose value may also be "none".
func fixed(address string) string {
	if address == "none" {
		return ""
	}
	return address
}

// bitUnits are the units of rates, longer ones before their endings.
var bitUnits = []struct {
	suffix string
	bits   float64
}{
	{"Kibit", 1 << 10}, {"Mibit", 1 << 20}, {"Gibit", 1 << 30}, {"Tibit", 1 << 40}, {"Pibit", 1 << 50}, {"Eibit", 1 << 60},
	{"kbit", 1e3}, {"Mbit", 1e6}, {"Gbit", 1e9}, {"Tbit", 1e12}, {"Pbit", 1e15}, {"Ebit", 1e18}, {"bit", 1}, {"", 1},
}

// bytesPerSecond reads a rate such as 10Mbit. An empty text is 0, and so is a rate that is no limit to anything.
func bytesPerSecond(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	for _, unit := range bitUnits {
		digits, ok := strings.CutSuffix(text, unit.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 63)
		if err != nil {
			break
		}
		rate := float64(n) * unit.bits / 8
		if n == 0 || rate > math.MaxInt64/2 {
			return 0, nil
		}
		return max(int64(rate), 1), nil
	}
	return 0, api.Errorf(api.BadRequest, "Invalid value: %s", text)
}

// needsAddresses refuses a filter for addresses that nobody knows: nothing at all would get through.
func needsAddresses(i *state.Instance, name string, device map[string]string) error {
	for _, family := range []string{"ipv4", "ipv6"} {
		filters, _ := api.ParseBool(device["security."+family+"_filtering"])
		if filters && device[family+".address"] == "" {
			return api.Errorf(api.BadRequest, "A filter for %s needs %s.address on a bridge that is not managed", family, family).
				WithHint("incus config device set %s %s %s.address=ADDRESS, or none to let nothing through", i.Name, name, family)
		}
	}
	return nil
}

// reserve keeps the fixed addresses of other instances, which may not run yet, on the bridge of an interface that i gets.
// Otherwise i could get one of them by DHCP.
func (s *Service) reserve(view *raftstore.View, i *state.Instance, device map[string]string) error {
	row := view.BridgeOf(i.Project, device)
	if row == nil {
		return nil
	}
	hosts := map[string]network.Host{}
	for _, other := range view.InstancesOn(i.MemberID) {
		if other.ID == i.ID || other.Phase != state.InstanceMade {
			continue
		}
		_, devices := view.Expand(other)
		for name, d := range devices {
			host := hostOf(row, other, d)
			if mac := macOf(other, name, d); mac != "" && host.IPv4+host.IPv6 != "" && isOnBridge(view, other, d, row) {
				hosts[mac] = host
			}
		}
	}
	return s.cfg.NICs.Reserve(row.ID, row.Name, hosts)
}
