package pathmtu

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Paths that really drop packets are tested with daemons, in test/hosts.

// stall runs a handshake on the loopback interface that never ends with large segments, and takes so long with small ones.
func stall(t *testing.T, small time.Duration) *StallError {
	t.Helper()
	return stallWith(t, func(int32) time.Duration { return small }, func(int32) time.Duration { return time.Hour })
}

// stallWith runs a handshake on the loopback interface. The functions say how long the nth handshake with small or large
// segments takes, from 1.
func stallWith(t *testing.T, small, large func(n int32) time.Duration) *StallError {
	t.Helper()
	var smalls, larges atomic.Int32
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err = Handshake(ctx, conn, func(ctx context.Context, conn net.Conn, _ []string) (struct{}, error) {
		var done <-chan time.Time
		if mtu, _ := measure(conn, "127.0.0.1"); mtu <= 576 {
			done = time.After(small(smalls.Add(1)))
		} else {
			done = time.After(large(larges.Add(1)))
		}
		select {
		case <-done:
			return struct{}{}, nil
		case <-ctx.Done():
			return struct{}{}, ctx.Err()
		}
	})
	stalled, ok := errors.AsType[*StallError](err)
	if !ok || !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the handshake has ended with %v", err)
	}
	return stalled
}

func TestPathIsBlamedIfSmallSegmentsPass(t *testing.T) {
	t.Parallel()
	if e := stall(t, 0); !e.DropsLarge || !strings.Contains(e.Error(), "MTU") || !strings.Contains(e.Hint(), "confirm it with: ping") {
		t.Errorf("%v; %s", e, e.Hint())
	}
}

func TestServerThatAnswersNoSegmentsIsNotExcused(t *testing.T) {
	t.Parallel()
	if e := stall(t, time.Hour); e.DropsLarge || !strings.Contains(e.Hint(), "check the load") {
		t.Errorf("%v; %s", e, e.Hint())
	}
}

func TestPacketLossIsNotTakenForAnMTU(t *testing.T) {
	t.Parallel()
	// lost returns the durations of handshakes of which those from first to last never end.
	lost := func(first, last int32) func(int32) time.Duration {
		return func(n int32) time.Duration {
			if first <= n && n <= last {
				return time.Hour
			}
			return 0
		}
	}
	for name, test := range map[string]struct{ small, large func(int32) time.Duration }{
		"a large handshake passes": {lost(0, 0), lost(1, 2)},
		"a small handshake stalls": {lost(2, 2), lost(1, 99)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if e := stallWith(t, test.small, test.large); e.DropsLarge {
				t.Error(e)
			}
		})
	}
}

func TestPingFillsTheMTU(t *testing.T) {
	for host, want := range map[string]string{"192.0.2.1": "-s 1472 192.0.2.1", "2001:db8::1": "-s 1452 2001:db8::1"} {
		if got := ping(host, 1500); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
