package runtime

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/pidfd"
)

func TestStartingContainerDoesNotDialFromTheHostsNetwork(t *testing.T) {
	r, s := newContainer(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	onHost := listener.Addr().(*net.TCPAddr).AddrPort()
	s.Privileged, s.Raw = true, "lxc.net.0.type = none"
	start(t, r, s)
	conn, err := r.Dial(soon(t), s.Name, onHost)
	must(t, err)
	conn.Close()

	// Without its raw.lxc, the container looks like one whose init has not left the host's namespace yet.
	now, err := r.readRunning(s.Name)
	must(t, err)
	now.Spec.Raw = ""
	must(t, now.save(r))
	if _, err := r.Dial(soon(t), s.Name, onHost); !errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v, want %v", err, ErrNotRunning)
	}
}

func TestConnectionEndsWithItsContainer(t *testing.T) {
	r, s := newContainer(t)
	start(t, r, s)
	// The peer outlives the container, as one on another host would.
	live, err := r.live(s.Name)
	must(t, err)
	socket, err := live.init.openSocket(unix.AF_INET)
	must(t, err)
	defer socket.Close()
	must(t, pidfd.WithFD(socket, func(fd int) error {
		return errors.Join(unix.Bind(fd, &unix.SockaddrInet4{Port: 80}), unix.Listen(fd, 1))
	}))
	conn, err := r.Dial(soon(t), s.Name, netip.MustParseAddrPort("127.0.0.1:80"))
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	must(t, r.Kill(soon(t), s.Name))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v, want %v", err, net.ErrClosed)
	}
}
