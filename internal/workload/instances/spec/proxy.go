package spec

import (
	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/proxy"
	"incusd/internal/state"
)

// Proxy translates a proxy device, or refuses it.
func Proxy(view *state.View, i *state.Instance, device map[string]string) (proxy.Device, error) {
	if err := schema.CheckProxy(device); err != nil { // earlier versions accepted more
		return proxy.Device{}, api.Errorf(api.BadRequest, "%v", err)
	}
	d, err := proxy.Parse(device)
	if err == nil && d.NAT && view.Owner(i.Project, state.ProjectFeatureNetworks) != api.DefaultProject {
		err = api.Errorf(api.BadRequest, "NAT mode cannot be used in projects that have the networks feature").WithHint("unset nat")
	}
	return d, err
}

// Proxies returns the proxy devices of an instance by name. It omits those that Build rejects.
func Proxies(view *state.View, i *state.Instance) map[string]proxy.Device {
	_, devices := view.Expand(i)
	proxies := map[string]proxy.Device{}
	for name, device := range devices {
		if device["type"] != "proxy" {
			continue
		}
		if d, err := Proxy(view, i, device); err == nil {
			proxies[name] = d
		}
	}
	return proxies
}
