package resolve

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// hedgeDelay is how long System waits for the host's resolver before it asks each name server itself.
	hedgeDelay = 500 * time.Millisecond
	// maxNameServers is the number of entries of /etc/resolv.conf that count.
	maxNameServers = 3
)

// System is the Func of the host's resolver. That resolver waits five seconds for a dead name server, which is longer than the
// steps of a join may take. So if it is slow, System also asks all name servers at once, and takes the first addresses. A failure
// counts only if it is the resolver's own.
func System(ctx context.Context, host string) ([]netip.Addr, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	early := make(chan []netip.Addr, maxNameServers)
	hedge := time.AfterFunc(hedgeDelay, func() {
		servers := new(nameServers)
		for n := range maxNameServers {
			go func() {
				if found, err := servers.only(n).LookupNetIP(ctx, "ip", host); err == nil {
					early <- found
					cancel()
				}
			}()
		}
	})
	defer hedge.Stop()
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil && len(early) > 0 {
		return <-early, nil
	}
	return found, err
}

// nameServers numbers the host's name servers in the order in which Go's resolver dials them. Package net has no list of them.
type nameServers struct {
	mu   sync.Mutex
	seen []string
}

func (s *nameServers) number(address string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.seen, address) {
		s.seen = append(s.seen, address)
	}
	return slices.Index(s.seen, address)
}

// only returns a resolver that skips all name servers but the one with number n.
func (s *nameServers) only(n int) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if s.number(address) != n {
			return nil, errors.ErrUnsupported
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
}
