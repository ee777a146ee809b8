package daemon

import (
	"errors"
	"time"

	"incusd/internal/config"
)

// addresses returns the configured addresses to listen on.
func (d *Daemon) addresses() []string {
	local := d.local.Config()
	return listenAddresses(local)
}

// listenAddresses returns the addresses in the local keys, each with its port.
func listenAddresses(local map[string]string) []string {
	var out []string
	for _, key := range []string{config.CoreAddress, config.ClusterAddress} {
		if a := local[key]; a != "" {
			out = append(out, config.CanonicalAddress(a, config.DefaultPort))
		}
	}
	return out
}

// metricsAddress returns the configured address of the listener that serves only metrics; "" if there is none.
func metricsAddress(local map[string]string) string {
	const defaultPort = 9100
	if a := local[config.MetricsAddress]; a != "" {
		return config.CanonicalAddress(a, defaultPort)
	}
	return ""
}

// listen makes all listeners follow the configuration.
func (d *Daemon) listen() error {
	return errors.Join(d.https.Follow(d.addresses), d.metricsPort.Follow(func() []string { return []string{metricsAddress(d.local.Config())} }))
}

// listenOn makes all listeners follow local keys that are not saved yet. If a listener cannot, all listeners stay as
// they were.
func (d *Daemon) listenOn(local map[string]string) error {
	if err := d.https.Set(listenAddresses(local)...); err != nil {
		return err
	}
	if err := d.metricsPort.Set(metricsAddress(local)); err != nil {
		d.listenAgain()
		return err
	}
	return nil
}

// listenAtStart opens the listeners. Some addresses of a clustered server may be missing: their network comes up
// late, or not at all. Then the server listens on the other addresses, and tries again until it is stopped. So a
// missing network for clients does not keep a voter out of its cluster.
func (d *Daemon) listenAtStart() error {
	err := d.listen()
	if err == nil {
		return nil
	}
	if v := d.current.Local(); v == nil || !v.Cluster().Enabled {
		d.log.Error("the server is not available on the network", "err", err)
		return nil
	}
	d.log.Warn("cannot listen yet, trying again", "err", err)
	d.listenOnSome()
	d.wg.Go(d.retryListening)
	return nil
}

func (d *Daemon) retryListening() {
	const pause = time.Second
	for {
		select {
		case <-time.After(pause):
		case <-d.ctx.Done():
			return
		}
		if err := d.listen(); err == nil {
			d.log.Info("listening on all addresses")
			return
		}
		d.listenOnSome()
	}
}

// listenOnSome listens on those configured addresses that this machine has.
func (d *Daemon) listenOnSome() {
	var there []string
	for _, a := range d.addresses() {
		if err := d.https.Set(append(there, a)...); err == nil {
			there = append(there, a)
		}
	}
}

// trustedProxies returns the configured list of trusted proxies.
func (d *Daemon) trustedProxies() string {
	view := d.current.Local()
	if view == nil {
		return ""
	}
	return config.Get(d.settings.Effective(view), "core.https_trusted_proxy")
}
