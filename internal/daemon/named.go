package daemon

import (
	"context"
	"net"
	"net/netip"
	"time"
)

const (
	// namedInterval is how often followNames checks whether the names in the listen addresses have new IP addresses.
	namedInterval = 5 * time.Second
	// namedTime limits one check.
	namedTime = 5 * time.Second
)

func lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// followNames opens a listener again when its address is configured by name and the name has a new IP address.
// Without this the listener would stay on the old IP address, where nobody looks for it any more.
func (d *Daemon) followNames() {
	for {
		select {
		case <-time.After(namedInterval):
		case <-d.ctx.Done():
			return
		}
		d.followNamesOnce()
	}
}

func (d *Daemon) followNamesOnce() {
	ctx, cancel := context.WithTimeout(d.ctx, namedTime)
	defer cancel()
	moved := append(d.https.Moved(ctx, d.cfg.Lookup), d.metricsPort.Moved(ctx, d.cfg.Lookup)...)
	if len(moved) == 0 {
		return
	}
	d.https.Drop(moved)
	d.metricsPort.Drop(moved)
	if err := d.listen(); err != nil {
		d.log.Warn("a name has another address by now, which cannot be listened on yet; trying again", "names", moved, "err", err)
		d.listenOnSome()
		d.wg.Go(d.retryListening)
		return
	}
	d.log.Info("listening where the names lead by now", "names", moved)
}
