package spec

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// nicSettings parses the options of a NIC that can change without replugging it.
func nicSettings(device map[string]string) (network.Settings, error) {
	var s network.Settings
	for _, key := range []string{"ipv4.routes", "ipv6.routes"} {
		s.Routes = append(s.Routes, api.ParseList(device[key])...)
	}
	// On an unmanaged network the addresses are used only by the filters.
	s.Host.IPv4, s.Host.IPv6 = staticAddress(device["ipv4.address"]), staticAddress(device["ipv6.address"])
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
	connected, set := api.ParseBool(device["connected"])
	s.Unplugged = set && !connected
	return s, nil
}

// staticAddress returns the value of an address option, or "" for "none".
func staticAddress(address string) string {
	if address == "none" {
		return ""
	}
	return address
}

// bitUnits are the units of rates. A unit comes before any that is its suffix.
var bitUnits = []struct {
	suffix string
	bits   float64
}{
	{"Kibit", 1 << 10}, {"Mibit", 1 << 20}, {"Gibit", 1 << 30}, {"Tibit", 1 << 40}, {"Pibit", 1 << 50}, {"Eibit", 1 << 60},
	{"kbit", 1e3}, {"Mbit", 1e6}, {"Gbit", 1e9}, {"Tbit", 1e12}, {"Pbit", 1e15}, {"Ebit", 1e18}, {"bit", 1}, {"", 1},
}

// bytesPerSecond parses a rate such as 10Mbit. It returns 0, meaning unlimited, for the empty string and for huge
// rates.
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

// checkFilterAddresses refuses an IP filter without a known address, which would drop all traffic.
func checkFilterAddresses(i *state.Instance, name string, device map[string]string) error {
	for _, family := range []string{"ipv4", "ipv6"} {
		filters, _ := api.ParseBool(device["security."+family+"_filtering"])
		if filters && device[family+".address"] == "" {
			return api.Errorf(api.BadRequest, "Filtering %s on an unmanaged bridge requires %s.address", family, family).
				WithHint("incus config device set %s %s %s.address=ADDRESS, or none to block all traffic", i.Name, name, family)
		}
	}
	return nil
}
