package network

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/base/collect"
)

func TestOnlyAnAnswerOfAnotherHostProvesARoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			switch address {
			case "10.1.0.1:8443":
				conn, _ := net.Pipe()
				return conn, nil
			case "[fd42::1]:8443":
				return nil, &net.OpError{Err: syscall.ECONNREFUSED}
			case "10.2.0.1:8443":
				return nil, &net.OpError{Err: syscall.EHOSTUNREACH}
			case "10.6.0.1:8443":
				return nil, &net.OpError{Err: syscall.ENETUNREACH}
			case "10.3.0.1:8443", "10.4.0.1:8443":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			t.Errorf("%s was probed", address)
			return nil, syscall.EINVAL
		}
		r := routing{addresses: []hostAddress{{netip.MustParsePrefix("10.5.0.1/24"), "br0"}}}
		texts := []string{"10.3.0.1", "10.4.0.1", "10.2.0.1", "10.1.0.1", "fd42::1", "10.6.0.1", "10.5.0.1", "127.0.0.1", "169.254.0.1", "0.0.0.0"}
		gateways, begun := collect.Map(texts, netip.MustParseAddr), time.Now()
		want := ProbeResults{gateways[3]: true, gateways[4]: true}
		for _, unrouted := range gateways[5:] {
			want[unrouted] = false
		}
		if got := r.probe(t.Context(), gateways, dial); !maps.Equal(got, want) || time.Since(begun) != ProbeTimeout {
			t.Errorf("the results are %v after %v", got, time.Since(begun))
		}
	})
}
