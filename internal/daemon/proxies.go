package daemon

import (
	"incusd/internal/host/proxy"
	"incusd/internal/host/runtime"
)

// openProxies adopts and supervises the proxy devices. It returns nil if the runtime or the network is a test's.
func (d *Daemon) openProxies() *proxy.Manager {
	containers, isHost := d.cfg.Runtime.(*runtime.Runtime)
	nat, hasNAT := d.cfg.NICs.(proxy.NAT)
	if !isHost || !hasNAT {
		return nil
	}
	proxies := proxy.New(proxy.Config{
		Dir: d.cfg.Paths.proxies(), LogDir: d.cfg.Paths.containers(), NAT: nat, Log: d.log,
		InitPID: func(container string) (int, error) {
			now, err := containers.State(container)
			return now.PID, err
		},
	})
	d.wg.Go(func() { proxies.Run(d.ctx) })
	return proxies
}
