package images

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"incusd/api"
	"incusd/internal/config"
)

// proxyFor returns the proxy for a download, or nil for a direct connection. settings has the core.proxy_* keys, each
// of which overrides its environment variable. All downloads use HTTPS, so core.proxy_http is only the last resort.
func proxyFor(target *url.URL, settings map[string]string, getenv func(string) string) (*url.URL, error) {
	proxy := cmp.Or(settings["core.proxy_https"], getenv("HTTPS_PROXY"), getenv("https_proxy"), settings["core.proxy_http"])
	ignored := cmp.Or(settings["core.proxy_ignore_hosts"], getenv("NO_PROXY"), getenv("no_proxy"))
	if proxy == "" {
		return nil, nil
	}
	for _, pattern := range append(api.ParseList(strings.ToLower(ignored)), "localhost", "127.0.0.0/8", "::1") {
		if matchesHost(pattern, target) {
			return nil, nil
		}
	}
	u, err := config.ParseProxy(proxy)
	if err != nil {
		return nil, api.Errorf(api.ConfigInvalid, "Invalid proxy address: %v", err).
			WithHint("check core.proxy_https, core.proxy_http, and https_proxy in the daemon's environment")
	}
	return u, nil
}

// matchesHost reports whether a no_proxy entry covers a URL. An entry is "*", a CIDR range, or an address or domain
// with an optional port. A domain includes its subdomains.
func matchesHost(pattern string, target *url.URL) bool {
	host := strings.ToLower(target.Hostname())
	address, _ := netip.ParseAddr(host) // the zero value of a name matches no address
	if network, err := netip.ParsePrefix(pattern); err == nil {
		return network.Contains(address.Unmap())
	}
	if name, port, err := net.SplitHostPort(pattern); err == nil {
		if port != cmp.Or(target.Port(), "443") {
			return false
		}
		pattern = name
	}
	if other, err := netip.ParseAddr(strings.Trim(pattern, "[]")); err == nil {
		return other == address
	}
	domain := strings.TrimLeft(pattern, "*.")
	return pattern == "*" || domain != "" && strings.HasSuffix("."+host, "."+domain)
}
