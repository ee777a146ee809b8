package raftstore

import (
	"io"
	"net"
	"slices"
	"testing"
	"time"
)

func TestBusyLANDoesNotLookDistant(t *testing.T) {
	const ms = time.Millisecond
	times := func(n int, d time.Duration) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }
	for name, test := range map[string]struct {
		heartbeats   []time.Duration
		kernel, want time.Duration // want is 0 if there is no measurement
	}{
		"too few heartbeats":         {times(19, 80*ms), 80 * ms, 0},
		"distant":                    {times(20, 81*ms), 80 * ms, 80 * ms},
		"no figure of the kernel":    {times(20, 81*ms), 0, 81 * ms},
		"one fast heartbeat":         {append(times(19, 80*ms), ms), 0, ms},
		"an old fast heartbeat":      {append(times(20, 80*ms), ms), 0, 80 * ms},
		"a starved daemon":           {times(99, 300*ms), ms, ms},
		"a daemon that is ever busy": {times(100, 40*ms), ms, ms},
		"a proxy, or a new path":     {times(100, 80*ms), ms, 80 * ms},
	} {
		got, measured := distanceOf(test.heartbeats, func() time.Duration { return test.kernel })
		if got != test.want || measured != (test.want != 0) {
			t.Errorf("%s: got %s, %t", name, got, measured)
		}
	}
}

func TestKernelMeasuresTheDistanceOfAConnection(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "x"); err != nil {
		t.Fatal(err)
	}
	s := &Store{conns: conns{open: map[*trackedConn]bool{{Conn: conn, peer: "near"}: true}}}
	if near, other := s.kernelDistance("near"), s.kernelDistance("other"); near <= 0 || near > time.Second || other != 0 {
		t.Errorf("the distances are %s and, without a connection, %s", near, other)
	}
}

func TestGivenElectionTimeoutOverridesTheClusterState(t *testing.T) {
	for given, want := range map[time.Duration]time.Duration{0: 2 * time.Second, time.Second: time.Second} {
		s := &Store{cfg: Config{given: Timing{Election: given}}}
		s.election.Store(int64(2 * time.Second))
		if got := s.timing(); got.Election != want || got.GiveUp != 10*want {
			t.Errorf("with %s, the timing is %+v", given, got)
		}
	}
}
