package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// ErrNotRunning is the error of Dial for a container that is stopped or frozen.
var ErrNotRunning = errors.New("the container is stopped or frozen")

// Dial opens a TCP connection from the network namespace of a running container. The connection has the container's addresses,
// routes and packet filters, so it reaches only what the container can reach.
func (r *Runtime) Dial(ctx context.Context, name string, to netip.AddrPort) (net.Conn, error) {
	init, err := r.init(name)
	if err != nil || init == nil {
		return nil, cmp.Or(err, ErrNotRunning)
	}
	defer init.close()
	if g, err := cgroupsOf(init.pid); err != nil || g.frozen() {
		return nil, cmp.Or(err, ErrNotRunning)
	}
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())})
	if to.Addr().Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	socket, err := init.openSocket(family)
	if err != nil {
		return nil, fmt.Errorf("open a socket in the container: %w", err)
	}
	defer socket.Close() // the connection has a copy
	if err := connect(ctx, socket, address); err != nil {
		return nil, fmt.Errorf("connect to %s: %w", to, err)
	}
	return net.FileConn(socket)
}

// openSocket creates a non-blocking TCP socket in the network namespace of p, in which the socket stays.
func (p *process) openSocket(family int) (*os.File, error) {
	var socket int
	err := onOwnThread(context.Background(), func() (err error) { // neither call blocks
		if err := withFD(p.file, func(fd int) error { return unix.Setns(fd, unix.CLONE_NEWNET) }); err != nil {
			return err
		}
		socket, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(socket), "socket"), nil
}

// connect connects a non-blocking socket, and waits for the result without occupying a thread.
func connect(ctx context.Context, socket *os.File, address unix.Sockaddr) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = socket.SetWriteDeadline(time.Unix(1, 0)) })()
	var result error
	err = raw.Write(func(fd uintptr) (done bool) {
		result = unix.Connect(int(fd), address) // a repeated call returns the outcome of the first
		return !errors.Is(result, unix.EINPROGRESS) && !errors.Is(result, unix.EALREADY) && !errors.Is(result, unix.EINTR)
	})
	if err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	return result
}
