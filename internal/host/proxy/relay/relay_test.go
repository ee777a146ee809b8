package relay

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"incusd/internal/config/proxyaddr"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

const testTimeout = time.Minute

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// anyEndpoint returns an unused address of a network.
func anyEndpoint(network string) string {
	if network == "unix" {
		return "@relay-test-" + rand.Text()
	}
	return "127.0.0.1:0"
}

// serve runs a relay to target until the test ends, and returns it with its address.
func serve(t *testing.T, network string, target net.Addr, proxyProtocol bool, l limits) (*relay, net.Addr) {
	r := newRelay(Config{Connect: proxyaddr.Address{Network: target.Network()}, ProxyProtocol: proxyProtocol}, l, slog.New(slog.DiscardHandler))
	socket := must(Listen(network, anyEndpoint(network)))
	defer socket.Close()
	if network == "udp" {
		listener := must(net.FilePacketConn(socket))
		t.Cleanup(func() { listener.Close() })
		go r.serveDatagrams(listener.(*net.UDPConn), target.String())
		return r, listener.LocalAddr()
	}
	listener := must(net.FileListener(socket))
	t.Cleanup(func() { listener.Close() })
	go r.serveStreams(listener, target.String())
	return r, listener.Addr()
}

func dial(t *testing.T, to net.Addr) net.Conn {
	c := must(net.Dial(to.Network(), to.String()))
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	return c
}

// server runs handle for each client of a stream socket.
func server(t *testing.T, network string, handle func(net.Conn)) net.Addr {
	listener := must(net.Listen(network, anyEndpoint(network)))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				handle(c)
			}()
		}
	}()
	return listener.Addr()
}

func echo(t *testing.T, network string) net.Addr {
	if network != "udp" {
		return server(t, network, func(c net.Conn) { _, _ = io.Copy(c, c) })
	}
	c := must(net.ListenPacket(network, anyEndpoint(network)))
	t.Cleanup(func() { c.Close() })
	go func() {
		for buffer := make([]byte, 1<<16); ; {
			n, from, err := c.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = c.WriteTo(buffer[:n], from)
		}
	}()
	return c.LocalAddr()
}

func ping(t *testing.T, c net.Conn, text string) {
	t.Helper()
	must(io.WriteString(c, text))
	got := make([]byte, len(text))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != text {
		t.Fatalf("sent %q, received %q, error %v", text, got, err)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	poll.Require(t, testTimeout, what, poll.True(holds))
}

func (r *relay) sessionCount() int {
	r.sessions.Lock()
	defer r.sessions.Unlock()
	return len(r.sessions.byFlow)
}

func TestEveryProtocolReachesEveryOther(t *testing.T) {
	for _, from := range []string{"tcp", "udp", "unix"} {
		for _, to := range []string{"tcp", "udp", "unix"} {
			t.Run(from+" to "+to, func(t *testing.T) {
				_, address := serve(t, from, echo(t, to), false, defaultLimits())
				a, b := dial(t, address), dial(t, address)
				ping(t, a, "first")
				ping(t, b, "second")
				ping(t, a, "third")
			})
		}
	}
}

func TestReplyFollowsAHalfClose(t *testing.T) {
	for _, network := range []string{"tcp", "unix"} {
		target := server(t, network, func(c net.Conn) { _, _ = c.Write(must(io.ReadAll(c))) })
		r, address := serve(t, network, target, false, defaultLimits())
		c, sent := dial(t, address), bytes.Repeat([]byte(rand.Text()), 200_000)
		must(c.Write(sent))
		_ = c.(interface{ CloseWrite() error }).CloseWrite()
		if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("%s: received %d of %d bytes, error %v", network, len(got), len(sent), err)
		}
		eventually(t, "the connection is released", func() bool { return r.connections.Load() == 0 })
	}
}

func TestResetIsNotAnEndOfStream(t *testing.T) {
	target := server(t, "tcp", func(c net.Conn) {
		_, _ = c.Read(make([]byte, 1))
		_ = c.(*net.TCPConn).SetLinger(0)
	})
	_, address := serve(t, "tcp", target, false, defaultLimits())
	c := dial(t, address)
	must(c.Write([]byte{0}))
	if _, err := io.ReadAll(c); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("error %v, want a reset", err)
	}
}

func TestSlowTargetBlocksTheClient(t *testing.T) {
	_, address := serve(t, "unix", server(t, "unix", func(net.Conn) { <-t.Context().Done() }), false, defaultLimits())
	c := dial(t, address)
	_ = c.SetDeadline(time.Now().Add(200 * time.Millisecond))
	if n, err := c.Write(make([]byte, 32<<20)); !errors.Is(err, os.ErrDeadlineExceeded) || n > 8<<20 {
		t.Errorf("wrote %d bytes, error %v", n, err)
	}
}

func TestFileDescriptorsPassAndAreNotKept(t *testing.T) {
	target := server(t, "unix", func(c net.Conn) {
		control := make([]byte, 64)
		_, n, _, _, _ := c.(*net.UnixConn).ReadMsgUnix(make([]byte, 1), control)
		file := os.NewFile(uintptr(must(unix.ParseUnixRights(&must(unix.ParseSocketControlMessage(control[:n]))[0]))[0]), "pipe")
		fmt.Fprint(file, "hello")
		file.Close()
	})
	_, address := serve(t, "unix", target, false, defaultLimits())
	read, write, _ := os.Pipe()
	defer read.Close()
	if _, _, err := dial(t, address).(*net.UnixConn).WriteMsgUnix([]byte{0}, unix.UnixRights(int(write.Fd())), nil); err != nil {
		t.Fatal(err)
	}
	write.Close()
	_ = read.SetDeadline(time.Now().Add(testTimeout))
	if got, err := io.ReadAll(read); err != nil || string(got) != "hello" {
		t.Errorf("read %q, error %v", got, err)
	}
}

func TestProxyHeaderComesFirst(t *testing.T) {
	for _, network := range []string{"tcp", "unix"} {
		_, address := serve(t, network, echo(t, "tcp"), true, defaultLimits())
		c, want := dial(t, address), "PROXY UNKNOWN\r\nx"
		if client, ok := c.LocalAddr().(*net.TCPAddr); ok {
			want = fmt.Sprintf("PROXY TCP4 127.0.0.1 127.0.0.1 %d %d\r\nx", client.Port, address.(*net.TCPAddr).Port)
		}
		must(c.Write([]byte("x")))
		got := make([]byte, len(want))
		if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
			t.Errorf("received %q, want %q; error %v", got, want, err)
		}
	}
}

func TestConnectionsBeyondTheLimitAreClosed(t *testing.T) {
	l := defaultLimits()
	l.connections = 1
	_, address := serve(t, "tcp", echo(t, "tcp"), false, l)
	first := dial(t, address)
	ping(t, first, "a")
	if _, err := dial(t, address).Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("second connection: %v", err)
	}
	ping(t, first, "b")
}

func TestLeastRecentlyUsedSessionIsEvicted(t *testing.T) {
	l := defaultLimits()
	l.sessions = 2
	closed := make(chan string, 3)
	target := server(t, "tcp", func(c net.Conn) {
		var received bytes.Buffer
		_, _ = io.Copy(io.MultiWriter(&received, c), c)
		closed <- received.String()
	})
	r, address := serve(t, "udp", target, false, l)
	a, b, c := dial(t, address), dial(t, address), dial(t, address)
	ping(t, a, "a")
	ping(t, b, "b")
	ping(t, a, "a")
	ping(t, c, "c")
	if got := <-closed; got != "b" || r.sessionCount() != 2 {
		t.Errorf("evicted %q; %d sessions are left", got, r.sessionCount())
	}
	ping(t, b, "back")
}

func TestIdleSessionEnds(t *testing.T) {
	l := defaultLimits()
	l.idle = 10 * time.Millisecond
	r := newRelay(Config{Connect: proxyaddr.Address{Network: "udp"}}, l, slog.New(slog.DiscardHandler))
	silent := must(net.ListenPacket("udp", anyEndpoint("udp")))
	defer silent.Close()
	r.enqueue(flow{}, silent.LocalAddr().String(), []byte("x"))
	eventually(t, "the session ends", func() bool { return r.sessionCount() == 0 && r.queued.Load() == 0 })
}
