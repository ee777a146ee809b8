package proxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"strconv"

	"incusd/api"
	"incusd/internal/config/proxyaddr"
)

// A Device is a parsed proxy device.
type Device struct {
	Listen  proxyaddr.Address `json:"listen"`
	Connect proxyaddr.Address `json:"connect"`
	// InInstance is true if the container listens and the host connects.
	InInstance    bool `json:"in_instance,omitempty"`
	NAT           bool `json:"nat,omitempty"`
	ProxyProtocol bool `json:"proxy_protocol,omitempty"`
	// UID, GID and Mode are those of the socket file, as the listening side sees it.
	UID  uint32 `json:"uid,omitempty"`
	GID  uint32 `json:"gid,omitempty"`
	Mode uint32 `json:"mode"`
	// SecurityUID and SecurityGID are the relay's credentials, as the connecting side sees them; nil for the default.
	SecurityUID *uint32 `json:"security_uid,omitempty"`
	SecurityGID *uint32 `json:"security_gid,omitempty"`
}

// Parse translates the options of a device that the schema has accepted. It fails with api.BadRequest.
func Parse(options map[string]string) (d Device, err error) {
	invalid := func(key string, cause error) {
		if cause != nil && err == nil {
			err = api.Errorf(api.BadRequest, "Invalid value for device option %q: %v", key, cause)
		}
	}
	address := func(key string) proxyaddr.Address {
		a, err := proxyaddr.Parse(options[key])
		invalid(key, err)
		return a
	}
	number := func(key, fallback string, base int) uint32 {
		n, err := strconv.ParseUint(cmp.Or(options[key], fallback), base, 32)
		if err != nil || n == 1<<32-1 { // to system calls, -1 means "unchanged"
			invalid(key, fmt.Errorf("%q is out of range", options[key]))
		}
		return uint32(n)
	}
	optional := func(key string) *uint32 {
		if options[key] == "" {
			return nil
		}
		return new(number(key, "", 10))
	}
	d = Device{
		Listen: address("listen"), Connect: address("connect"), InInstance: cmp.Or(options["bind"], "host") != "host",
		UID: number("uid", "0", 10), GID: number("gid", "0", 10), Mode: number("mode", "0644", 8),
		SecurityUID: optional("security.uid"), SecurityGID: optional("security.gid"),
	}
	d.NAT, _ = api.ParseBool(options["nat"])
	d.ProxyProtocol, _ = api.ParseBool(options["proxy_protocol"])
	return d, err
}

// usesRules reports whether the kernel forwards the traffic. It does not route packets from a loopback address, so a
// relay serves such a listener even in NAT mode.
func (d Device) usesRules() bool { return d.NAT && !d.Listen.IP.IsLoopback() }

// CommonPort returns a host port that both devices listen on.
func (d Device) CommonPort(other Device) (port uint16, found bool) {
	covers := func(d Device, ip netip.Addr) bool { // the wildcard of a relay covers both families
		return d.Listen.IP == ip || d.Listen.IP.IsUnspecified() && (!d.NAT || d.Listen.IP.Is4() == ip.Is4())
	}
	if d.InInstance || other.InInstance || d.Listen.Network != other.Listen.Network ||
		!covers(d, other.Listen.IP) && !covers(other, d.Listen.IP) {
		return 0, false
	}
	return d.Listen.Ports.Common(other.Listen.Ports)
}
