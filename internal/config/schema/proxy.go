package schema

import (
	"errors"
	"fmt"
	"slices"

	"incusd/internal/config/keys"
	"incusd/internal/config/proxyaddr"
)

var proxyAddress = keys.Checked("address", func(value string) error {
	_, err := proxyaddr.Parse(value)
	return err
})

var bindingSide = keys.Checked("`host`, `instance`", func(value string) error {
	if !slices.Contains([]string{"host", "instance", "guest", "container"}, value) {
		return errors.New(`Invalid binding side given. Must be "host" or "instance"`)
	}
	return nil
})

// CheckProxy checks the addresses of a proxy device, and whether its options fit together.
func CheckProxy(device map[string]string) error {
	if device["listen"] == "" || device["connect"] == "" {
		return fmt.Errorf("A proxy requires %q and %q", "listen", "connect")
	}
	listen, err := proxyaddr.Parse(device["listen"])
	if err != nil {
		return fmt.Errorf("Invalid value for device option %q: %w", "listen", err)
	}
	connect, err := proxyaddr.Parse(device["connect"])
	if err != nil {
		return fmt.Errorf("Invalid value for device option %q: %w", "connect", err)
	}
	duplicate, hasDuplicate := listen.Ports.Duplicate()
	switch {
	case hasDuplicate:
		return fmt.Errorf("Duplicate listen port %d", duplicate)
	case connect.Ports.Count() > 1 && connect.Ports.Count() != listen.Ports.Count():
		return errors.New("Mismatch between listen port(s) and connect port(s) count")
	case isOn(device["proxy_protocol"]) && (connect.Network != "tcp" || isOn(device["nat"])):
		return errors.New("The PROXY header can only be sent to tcp servers in non-nat mode")
	case !listen.IsFile() && device["uid"]+device["gid"]+device["mode"] != "":
		return errors.New("Only proxy devices for non-abstract unix sockets can carry uid, gid, or mode properties")
	case !isOn(device["nat"]):
		return nil
	case device["bind"] != "" && device["bind"] != "host":
		return errors.New("Only host-bound proxies can use NAT")
	case listen.Network == "unix" || listen.Network != connect.Network:
		return fmt.Errorf("Proxying %s <-> %s is not supported when using NAT", listen.Network, connect.Network)
	case listen.IP.Is4() != connect.IP.Is4():
		return errors.New("Cannot mix IP versions between listen and connect in nat mode")
	}
	return nil
}
