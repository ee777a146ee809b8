package images

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/shared/simplestreams"
	"incusd/internal/workload/egress"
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
			if egress.Allowed(view.View, address) {
				return nil
			}
			return fmt.Errorf("%s has the address %s, which is not public", host, address)
		}
	}
	return simplestreams.NewClient(cmp.Or(from.Certificate, from.registry.certificate), guard)
}
