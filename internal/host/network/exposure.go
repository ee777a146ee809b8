package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"incusd/internal/base/wait"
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

// ProbeResults says whether a host reaches each gateway on another host. A gateway is absent if its probe has proved nothing, as
// when a firewall drops it.
type ProbeResults map[netip.Addr]bool

// ProbeGateways tries to reach the gateways through this host's present routes. It opens a TCP connection to each, and sends no data.
// A refused connection proves the route too. It blocks for ProbeTimeout at most.
func ProbeGateways(ctx context.Context, gateways []netip.Addr) ProbeResults {
	r, err := readRouting(nil)
	if err != nil {
		return nil // Routes reports the failure to the same join
	}
	return r.probe(ctx, gateways, new(net.Dialer).DialContext)
}

func (r routing) probe(
	ctx context.Context, gateways []netip.Addr, dial func(ctx context.Context, network, address string) (net.Conn, error),
) ProbeResults {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	gateways = gateways[:min(len(gateways), maxProbes)]
	outcomes := wait.All(gateways, func(gateway netip.Addr) error {
		if !gateway.IsGlobalUnicast() || r.hasAddress(gateway) {
			return syscall.ENETUNREACH // no route leads it to another host
		}
		conn, err := dial(ctx, "tcp", netip.AddrPortFrom(gateway, probePort).String())
		if err == nil {
			_ = conn.Close()
		}
		return err
	})
	results := ProbeResults{}
	for n, err := range outcomes {
		switch {
		case err == nil, errors.Is(err, syscall.ECONNREFUSED):
			results[gateways[n]] = true
		case errors.Is(err, syscall.ENETUNREACH):
			results[gateways[n]] = false
		}
	}
	return results
}
