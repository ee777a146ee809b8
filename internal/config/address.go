package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"incusd/api"
)

// DefaultPort is the port of an HTTPS address without one.
const DefaultPort = api.DefaultPort

// CanonicalAddress returns an address in the form host:port. If it has no port, it gets the given one. IPv6 addresses
// may have brackets or not. An address without a host stands for all addresses of the host. The empty address stays
// empty. An invalid address is not refused here but by ValidateListenAddress.
func CanonicalAddress(addr string, port int) string {
	if addr == "" {
		return ""
	}
	host, p := splitAddress(addr)
	p = cmp.Or(p, strconv.Itoa(port))
	if host == "" {
		host = "::"
	} else if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	return net.JoinHostPort(host, p)
}

// splitAddress separates host and port. The port is empty if there is none.
func splitAddress(addr string) (host, port string) {
	if _, err := netip.ParseAddr(addr); err == nil {
		return addr, ""
	}
	if host, port, err := net.SplitHostPort(addr); err == nil {
		return host, port
	}
	if bare, ok := strings.CutPrefix(addr, "["); ok {
		if bare, ok := strings.CutSuffix(bare, "]"); ok {
			return bare, ""
		}
	}
	return addr, ""
}

// IsWildcard reports whether an address stands for all addresses of a host.
func IsWildcard(addr string) bool {
	host, _ := splitAddress(addr)
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsUnspecified()
	}
	return host == ""
}

// AddressOptions says what an address to listen on may be. The zero value is the strictest: an IP address of one
// interface, with or without a port.
type AddressOptions struct {
	AllowDNS, AllowWildcard, RequirePort bool
	// Resolve, if not nil, finds out whether a DNS name exists.
	Resolve func(host string) error
}

// ValidateListenAddress checks the form of an address. Its error is a message for users.
func ValidateListenAddress(addr string, o AddressOptions) error {
	host, port := splitAddress(addr)
	if port == "" && o.RequirePort {
		return errors.New("A port is required as part of the address")
	}
	if n, err := strconv.ParseUint(port, 10, 16); port != "" && (err != nil || n == 0) {
		return fmt.Errorf("Invalid port %q", port)
	}
	if ip, err := netip.ParseAddr(host); err == nil && !isZone(ip.Zone()) {
		return fmt.Errorf("Invalid interface %q in address", ip.Zone())
	}
	if IsWildcard(addr) {
		if !o.AllowWildcard {
			return errors.New("Wildcard addresses aren't allowed")
		}
		return nil
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	if !o.AllowDNS {
		return errors.New("DNS names not allowed in address")
	}
	if !isHostName(host) || o.Resolve != nil && o.Resolve(host) != nil {
		return fmt.Errorf("Couldn't resolve %q", host)
	}
	return nil
}

// isHostName reports whether host can be a name in DNS.
func isHostName(host string) bool {
	host = strings.TrimSuffix(host, ".")
	if host == "" || len(host) > 253 {
		return false
	}
	for label := range strings.SplitSeq(host, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		if strings.Trim(strings.ToLower(label), "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return false
		}
	}
	// A name of digits and dots only is an invalid IP address.
	return strings.Trim(host, "0123456789.") != ""
}

// Covers reports whether a server that listens on one address also answers on the other. That is so if they are the
// same, or if the first is a wildcard with the same port. 0.0.0.0 stands for IPv4 addresses, and for names, which are
// not resolved here. An address without a port has port 8443.
func Covers(listen, addr string) bool {
	if listen == "" || addr == "" {
		return false
	}
	listenHost, listenPort := splitAddress(CanonicalAddress(listen, DefaultPort))
	host, port := splitAddress(CanonicalAddress(addr, DefaultPort))
	if listenPort != port {
		return false
	}
	if strings.EqualFold(listenHost, host) {
		return true
	}
	wildcard, err := netip.ParseAddr(listenHost)
	if err != nil || !wildcard.IsUnspecified() {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return wildcard.Is6() || err != nil || ip.Is4()
}

// ListensOnAll reports whether core.https_address in the local keys is a wildcard that covers address. Only then can
// address be one that a router translates to this host.
func ListensOnAll(local map[string]string, address string) bool {
	return IsWildcard(local[CoreAddress]) && Covers(local[CoreAddress], address)
}

// isZone reports whether an IPv6 zone can be the name of a network interface and stand between the brackets of an
// address. The zone may be empty.
func isZone(zone string) bool {
	const longest = 15 // IFNAMSIZ on Linux
	return len(zone) <= longest && !strings.ContainsFunc(zone, func(r rune) bool {
		return r <= ' ' || r >= 0x7f || strings.ContainsRune("[]%:/", r)
	})
}

// FormingAddress returns the address of the first member of a new cluster. That is cluster.https_address or, if that is
// not set, core.https_address. It fails with api.NoAddress if both are unset, and with api.AddressInvalid for a wildcard.
func FormingAddress(local map[string]string) (string, error) {
	address := cmp.Or(local[ClusterAddress], local[CoreAddress])
	if address == "" {
		return "", api.Errorf(api.NoAddress, "%v", api.NoAddress)
	}
	if IsWildcard(address) {
		return "", api.Errorf(api.AddressInvalid, "Cannot use wildcard core.https_address %q for cluster.https_address. "+
			"Please specify a new cluster.https_address or core.https_address", address)
	}
	return CanonicalAddress(address, DefaultPort), nil
}

// MovedAddresses returns the local keys to set when a member moves to another address. core.https_address, where
// clients reach the member, changes too if it was the member's address: the configured one or known, which the cluster
// has. If it was never set, or is another address, an administrator has chosen that, and it stays.
func MovedAddresses(local map[string]string, known, address string) map[string]string {
	set := map[string]string{ClusterAddress: address}
	switch was := CanonicalAddress(local[CoreAddress], DefaultPort); was {
	case "":
	case CanonicalAddress(local[ClusterAddress], DefaultPort), CanonicalAddress(known, DefaultPort):
		set[CoreAddress] = address
	}
	return set
}
