package images

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/simplestreams"
)

// Anyone who may add an image can name the server that this daemon fetches it from. The daemon can reach more than the
// client: services on this host, and those behind the same firewall. To prevent SSRF, it connects only to public
// addresses, unless an administrator requests the image or has listed the server in allowedServers.

// allowedServers is the key of a project with the image servers that it may use.
const allowedServers = "restricted.images.servers"

// httpClient returns a client that reaches only the image servers that the project allows, also after redirects.
func (s *Service) httpClient(view *raftstore.View, project string, from Source) (*http.Client, error) {
	guard := simplestreams.Guard{Dial: s.cfg.Dial, URL: func(u *url.URL) error {
		if view.AllowsImageServer(project, u.Host) {
			return nil
		}
		return api.Errorf(api.ProjectRestricted, "Image server %q isn't allowed in this project", u.Host).
			WithHint("an administrator can allow it with %s, which must also list the targets of redirects", allowedServers)
	}}
	guard.Proxy = func(r *http.Request) (*url.URL, error) {
		return proxyFor(r.URL, view.ConfigFrom("core.proxy_"), os.Getenv)
	}
	if from.PublicOnly {
		guard.Trusted = func(host string) bool { return view.NamesImageServer(project, host) }
		guard.Unreachable = api.Errorf(api.Unavailable, "The image server cannot be reached").
			WithHint("check its address. If it is a private one, an administrator must name the server in %s of the project", allowedServers)
		guard.Address = func(host string, address netip.Addr) error {
			if isPublic(address) && !isOurs(view, address) {
				return nil
			}
			return fmt.Errorf("%s has the address %s, which is not public", host, address)
		}
	}
	return simplestreams.NewClient(from.Certificate, guard)
}

// notPublic holds the networks that are not globally reachable or that translate to such a one, beyond those that netip
// knows.
var notPublic = prefixes("0.0.0.0/8 100.64.0.0/10 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 " +
	"::/96 64:ff9b::/96 64:ff9b:1::/48 100::/64 2001::/23 2001:db8::/32 2002::/16 fec0::/10")

func prefixes(list string) (out []netip.Prefix) {
	for _, text := range strings.Fields(list) {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// isPublic reports whether an address is globally reachable.
func isPublic(address netip.Addr) bool {
	address = address.Unmap().WithZone("")
	if !address.IsGlobalUnicast() || address.IsPrivate() {
		return false
	}
	for _, network := range notPublic {
		if network.Contains(address) {
			return false
		}
	}
	return true
}

// isOurs reports whether an address is that of a member.
func isOurs(view *raftstore.View, address netip.Addr) bool {
	for _, m := range view.Members() {
		if at, err := netip.ParseAddrPort(m.Address); err == nil && at.Addr().Unmap() == address {
			return true
		}
	}
	interfaces, err := net.InterfaceAddrs()
	if err != nil {
		return true
	}
	for _, one := range interfaces {
		if network, ok := one.(*net.IPNet); ok && network.IP.Equal(net.IP(address.AsSlice())) {
			return true
		}
	}
	return false
}
