package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// ProbeTimeout limits ProbeGateways. It lets TCP repeat a lost packet once.
	ProbeTimeout = 1500 * time.Millisecond
	// probePort is the API's default port, which a server's firewall is the most likely to admit. Routers often intercept port 53.
	probePort = 8443
	// maxProbes limits the gateways that one call of ProbeGateways tries.
	maxProbes = 1024
)

// An Exposure is a subnet of a standard bridge that other hosts can use if the LAN routes it to the bridge's host.
type Exposure struct {
	Network string       `json:"network"`
	Subnet  netip.Prefix `json:"subnet"`
	// Gateway is the bridge's address in the subnet; zero for an additional route.
	Gateway netip.Addr `json:"gateway,omitzero"`
	// HasNAT says that the subnet's outbound traffic works without such a route.
	HasNAT bool `json:"has_nat,omitempty"`
}

// Exposures returns the subnets that next adds to before, and that its host forwards. An overlay has none, because every member
// reaches its containers.
func Exposures(before, next Network) (all []Exposure) {
	config := normalized(next).Config
	for _, c := range addedClaims(before, next) {
		family, _, _ := strings.Cut(c.key, ".")
		if !isOverlay(next) && config[family+".routing"] != "false" {
			all = append(all, Exposure{next.Name, c.subnet, c.address, c.address.IsValid() && config[family+".nat"] == "true"})
		}
	}
	return all
}

// ProbeGateways returns the subset of the gateways that this host reaches on another host, through its present routes. It opens a
// TCP connection to each, and sends no data. A refused connection proves the route too. It blocks for ProbeTimeout at most.
func ProbeGateways(ctx context.Context, gateways []netip.Addr) []netip.Addr {
	r, err := readRouting(nil)
	if err != nil {
		return nil // Routes reports the failure to the same join
	}
	return r.probe(ctx, gateways, new(net.Dialer).DialContext)
}

func (r routing) probe(
	ctx context.Context, gateways []netip.Addr, dial func(ctx context.Context, network, address string) (net.Conn, error),
) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	reached := make([]netip.Addr, min(len(gateways), maxProbes))
	var probes sync.WaitGroup
	for n, gateway := range gateways[:len(reached)] {
		if !gateway.IsGlobalUnicast() || r.hasAddress(gateway) {
			continue
		}
		probes.Go(func() {
			conn, err := dial(ctx, "tcp", netip.AddrPortFrom(gateway, probePort).String())
			if err == nil {
				_ = conn.Close()
			}
			if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
				reached[n] = gateway
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(reached, func(gateway netip.Addr) bool { return !gateway.IsValid() })
}
