package resolve

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

type pathConn struct {
	io.Closer
	address string
}

func TestMemberIsReachedOnTheFirstPathThatProvesIt(t *testing.T) {
	const direct, mesh, never = "192.168.1.10:8443", "[fd00::1]:8443", time.Minute
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(CacheConfig{})
		for _, step := range []struct {
			name       string
			hasDirect  bool
			direct     time.Duration // negative if a stranger answers
			want       string
			wantWithin time.Duration
		}{
			{"the LAN has the lead", false, 100 * time.Millisecond, direct, 100 * time.Millisecond},
			{"NAT drops the packets", false, never, mesh, attemptDelay + time.Millisecond},
			{"the winner is remembered", false, 0, mesh, time.Millisecond},
			{"a verified LAN has the lead again", true, 100 * time.Millisecond, direct, 100 * time.Millisecond},
			{"another site has the same address", false, -1, mesh, time.Millisecond},
		} {
			c.SetMeshPaths(map[string]MeshPath{"id": {Address: netip.MustParseAddrPort(mesh), HasDirect: step.hasDirect}})
			began := time.Now()
			conn, err := ConnectMember(t.Context(), c, "id", direct, func(ctx context.Context, address string) (pathConn, error) {
				takes := map[string]time.Duration{direct: step.direct, mesh: time.Millisecond}[address]
				if takes < 0 {
					return pathConn{}, errors.New("another certificate")
				}
				select {
				case <-time.After(takes):
					return pathConn{io.NopCloser(nil), address}, nil
				case <-ctx.Done():
					return pathConn{}, ctx.Err()
				}
			})
			if took := time.Since(began); err != nil || conn.address != step.want || took > step.wantWithin {
				t.Errorf("%s: %s after %s, %v", step.name, conn.address, took, err)
			}
		}
		c.SetMeshPaths(nil)
		if path, _ := c.meshPath("id"); path.Address.IsValid() {
			t.Error("a former member has a path")
		}
	})
}
