package listen

import (
	"net"
	"net/netip"
	"strings"

	"github.com/pires/go-proxyproto"
)

// behindProxies wraps ln. Connections from trusted proxies may begin with a header of the PROXY protocol, which tells
// the client's address. On all other connections such a header is not read.
func behindProxies(ln net.Listener, trusted func() string) net.Listener {
	return proxyListener{&proxyproto.Listener{
		Listener:          ln,
		ReadHeaderTimeout: headerTime,
		ConnPolicy: func(from proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
			if isProxy(from.Upstream, trusted()) {
				return proxyproto.USE, nil
			}
			return proxyproto.SKIP, nil
		},
	}}
}

type proxyListener struct{ *proxyproto.Listener }

func (l proxyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if behind, ok := conn.(*proxyproto.Conn); ok {
		return proxiedConn{behind}, err
	}
	return conn, err
}

// A proxiedConn is a connection that may have come through a proxy.
type proxiedConn struct{ *proxyproto.Conn }

// Recognized passes the call on to the connection below, which is the proxy's and is counted there.
func (c proxiedConn) Recognized(who string) {
	if g, ok := c.Raw().(interface{ Recognized(who string) }); ok {
		g.Recognized(who)
	}
}

// isProxy reports whether an address is in a comma-separated list of IP addresses. Entries that are no IP addresses
// are ignored, as in the protocol.
func isProxy(address net.Addr, list string) bool {
	if list == "" || address == nil {
		return false
	}
	from, err := netip.ParseAddrPort(address.String())
	if err != nil {
		return false
	}
	for text := range strings.SplitSeq(list, ",") {
		if ip, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil && ip.Unmap() == from.Addr().Unmap().WithZone("") {
			return true
		}
	}
	return false
}
