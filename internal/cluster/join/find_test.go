package join

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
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

func TestFindTriesFewAddressesFirstAndThenAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var addresses []string
		for n := range 100 {
			addresses = append(addresses, fmt.Sprintf("10.0.0.%d:8443", n+1))
		}
		var dialled atomic.Int32
		hang := func(ctx context.Context, _, _ string) (net.Conn, error) {
			dialled.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		failed := make(chan error)
		go func() {
			_, _, err := findMember(t.Context(), hang, nil, addresses, nil, time.Now())
			failed <- err
		}()
		synctest.Wait()
		first := dialled.Load()
		if err := <-failed; first != firstAddresses || dialled.Load() != 100 || !errors.Is(err, api.NoMemberReachable) {
			t.Errorf("%d addresses were tried first, and %d in all: %v", first, dialled.Load(), err)
		}
	})
}
