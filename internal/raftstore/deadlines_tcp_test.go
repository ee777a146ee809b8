package raftstore

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// slowMessageSize is large compared with the steps in which TCP reopens its receive window on loopback. The sender sees
// progress only at those steps, and several must fit into one timeout.
const slowMessageSize = 2 << 20

// The system accepts a whole message at once, and sends it for as long as the link needs. What matters is that the
// other end keeps receiving it.
func TestAnswerIsAwaitedWhileTheOtherEndStillReads(t *testing.T) {
	const bound, size = 250 * time.Millisecond, slowMessageSize
	for name, read := range map[string]struct {
		bytes int // how many the other end reads before it stops
		want  error
	}{
		"all":  {size, nil},
		"half": {size / 2, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			conn := slowReader(t, read.bytes, 3*bound)
			c := &progressConn{boundedConn{conn, bound}, bound}
			if err := c.SetDeadline(time.Now().Add(bound)); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			_, err := c.Write(make([]byte, size))
			if err == nil {
				_, err = c.Read(make([]byte, 1))
			}
			if !errors.Is(err, read.want) {
				t.Errorf("after %v: %v", time.Since(began), err)
			}
			if took := time.Since(began); took < 2*bound {
				t.Errorf("the other end was not slow: %v", took)
			}
		})
	}
}

// slowReader returns a connection whose other end reads that many bytes, evenly over a time. If that was the whole
// message, it then answers.
func slowReader(t *testing.T, bytes int, over time.Duration) net.Conn {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		t.Cleanup(func() { conn.Close() })
		const steps = 50
		pace := time.NewTicker(over / steps)
		defer pace.Stop()
		for range steps {
			<-pace.C
			if _, err := io.CopyN(io.Discard, conn, int64(bytes/steps)); err != nil {
				return
			}
		}
		if bytes == slowMessageSize {
			conn.Write([]byte{1})
		}
	}()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}
