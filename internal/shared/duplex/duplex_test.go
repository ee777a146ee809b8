package duplex

import (
	"io"
	"net"
	"testing"
	"time"
)

// pair returns the two ends of a TCP connection. Only near has a deadline.
func pair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if near, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	if far, err = listener.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	_ = near.SetDeadline(time.Now().Add(time.Minute))
	return near, far
}

func TestAnswerArrivesAfterAHalfClose(t *testing.T) {
	client, a := pair(t)
	service, b := pair(t)
	go Relay(a, b)
	for _, way := range [][2]*net.TCPConn{{client, service}, {service, client}} {
		_, _ = io.WriteString(way[0], "text")
		_ = way[0].CloseWrite()
		if got, err := io.ReadAll(way[1]); string(got) != "text" || err != nil {
			t.Fatalf("got %q, %v", got, err)
		}
	}
}

func TestResetEndsBothDirections(t *testing.T) {
	client, a := pair(t)
	_, b := pair(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		Relay(a, b)
	}()
	_ = client.SetLinger(0)
	client.Close()
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("the relay still waits for the silent service")
	}
}
