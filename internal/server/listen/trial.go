package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/resolve"
)

// Try reports whether this server could be a member at an address. It opens the address for a moment, and changes nothing.
// It fails with api.AddressInvalid if the text is no address.
func (r *Reconciler) Try(ctx context.Context, address string) (api.AddressTrial, error) {
	address = config.CanonicalAddress(address, config.DefaultPort)
	host, port, err := net.SplitHostPort(address)
	if err != nil || config.IsWildcard(address) {
		return api.AddressTrial{}, api.Errorf(api.AddressInvalid, "Invalid address %q", address)
	}
	if ip, err := netip.ParseAddr(host); err == nil { // with its zone
		return r.HTTPS.try([]netip.Addr{ip}, port), nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := r.lookup.Addresses(ctx, host)
	if err != nil {
		return problem(api.AddressUnusable, "This server cannot resolve the name %q", host), nil
	}
	if resolve.IsLocalhost(host) { // a cluster on one host
		return r.HTTPS.try(found, port), nil
	}
	outward := resolve.Remote(found)
	if len(outward) == 0 {
		return problem(api.AddressLoopbackName, "On this server %s resolves to the loopback address %s (see /etc/hosts)",
			host, found[0]), nil
	}
	return r.HTTPS.try(outward, port), nil
}

func problem(kind, format string, args ...any) api.AddressTrial {
	return api.AddressTrial{Problem: kind, Message: fmt.Sprintf(format, args...)}
}

// try opens a port on the first of the IP addresses that this host has.
func (l *Listeners) try(ips []netip.Addr, port string) api.AddressTrial {
	l.mu.Lock() // a change of the listeners must not find the port taken
	defer l.mu.Unlock()
	for _, ip := range ips {
		address := net.JoinHostPort(ip.Unmap().String(), port)
		ln, err := l.cfg.Listen("tcp", address)
		switch {
		case err == nil:
			ln.Close()
			return api.AddressTrial{}
		case errors.Is(err, syscall.EADDRNOTAVAIL), errors.Is(err, syscall.EAFNOSUPPORT):
		case !errors.Is(err, syscall.EADDRINUSE):
			return problem(api.AddressUnusable, "Cannot listen on %s: %v", address, err)
		case l.hasPort(port):
			return api.AddressTrial{}
		default:
			return problem(api.AddressUnusable, "Another program listens on %s; stop it, or add another port to the address", address)
		}
	}
	return problem(api.AddressNotLocal, "No interface of this server has the address %s", ips[0].Unmap())
}

// hasPort reports whether one of the open listeners has a port. The caller holds l.mu.
func (l *Listeners) hasPort(port string) bool {
	for address := range l.open {
		if strings.HasSuffix(address, ":"+port) {
			return true
		}
	}
	return false
}
