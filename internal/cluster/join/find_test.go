package join

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/peer"
)

// A token may name a server that was removed after the token was issued. That server still shows the cluster's
// certificate, and may be the first to answer.
func TestJoinAsksOtherMembersThanOneThatWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var dialled []string
		a := &attempt{
			Joiner: &Joiner{cfg: Config{Now: time.Now, Log: slog.New(slog.DiscardHandler), Dial: func(_ context.Context, _, address string) (net.Conn, error) {
				mu.Lock()
				defer mu.Unlock()
				dialled = append(dialled, address)
				return nil, net.ErrClosed
			}}},
			token: &api.ClusterMemberJoinToken{Addresses: []string{"10.0.0.1:8443", "10.0.0.2:8443"}},
		}
		a.found.Store(&foundMember{address: "10.0.0.1:8443"})
		calls := 0
		err := a.call(t.Context(), time.Minute, func(context.Context, Cluster) error {
			if calls++; calls == 1 {
				return &peer.Refusal{Err: api.Errorf(api.MemberRemoved, "removed"), Excluded: true}
			}
			return nil
		})
		if err != nil || calls != 2 || !slices.Equal(dialled, []string{"10.0.0.2:8443"}) {
			t.Errorf("%v after %d calls, looked at %q", err, calls, dialled)
		}
	})
}
