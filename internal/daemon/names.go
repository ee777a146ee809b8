package daemon

import (
	"slices"

	"incusd/internal/config"
	"incusd/internal/resolve"
)

// cacheNames puts one resolve.Cache beneath the listeners, the connections to other members and the lookups of their names.
// Webhooks, image servers and backup repositories keep using the host's resolver.
func (d *Daemon) cacheNames() {
	d.dialServer = d.cfg.Dial
	if d.cfg.Interfaces == nil {
		return
	}
	d.names = resolve.NewCache(resolve.CacheConfig{
		Lookup: d.cfg.Lookup, File: d.cfg.Paths.names(), IsOwn: d.listensOnName, Interfaces: d.cfg.Interfaces, Log: d.log,
	})
	d.dialServer = d.names.Dialer(d.cfg.Dial)
	d.cfg.Listen = d.names.Listener(d.cfg.Listen)
	d.cfg.Lookup = d.names.Lookup
}

// loadNames reads the cache's file, and starts to keep it up to date. The state directory must be locked.
func (d *Daemon) loadNames() error {
	if d.names == nil {
		return nil
	}
	if err := d.names.Load(); err != nil {
		d.log.Warn("ignoring the saved IP addresses of members", "path", d.cfg.Paths.names(), "err", err)
	}
	d.wg.Go(func() { d.names.Run(d.ctx) })
	return nil
}

// listensOnName reports whether one of the configured listen addresses has a host name.
func (d *Daemon) listensOnName(name string) bool {
	local := d.local.Config()
	return slices.ContainsFunc([]string{config.ClusterAddress, config.CoreAddress, config.MetricsAddress}, func(key string) bool {
		return resolve.Name(config.CanonicalAddress(local[key], config.DefaultPort)) == name
	})
}

// SavedNames returns the IP addresses of members as a stopped daemon has saved them. After an error the cache is empty.
func (p Paths) SavedNames() (*resolve.Cache, error) {
	names := resolve.NewCache(resolve.CacheConfig{Lookup: resolve.System, File: p.names()})
	return names, names.Load()
}
