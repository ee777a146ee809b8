package pathmtu

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"
)

// Paths that really drop packets are tested with daemons, in test/hosts.

// stall runs a handshake on the loopback interface that never ends with large segments, and takes so long with small ones.
func stall(t *testing.T, small time.Duration) *StallError {
	t.Helper()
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
			done = time.After(small)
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

func TestPingFillsTheMTU(t *testing.T) {
	for host, want := range map[string]string{"192.0.2.1": "-s 1472 192.0.2.1", "2001:db8::1": "-s 1452 2001:db8::1"} {
		if got := ping(host, 1500); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
