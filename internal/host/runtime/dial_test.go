package runtime

import (
	"errors"
	"net"
	"testing"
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
