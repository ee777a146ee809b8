package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Dial opens a TCP connection from the network namespace of a running container. The connection has the container's addresses,
// routes and packet filters, so it reaches only what the container can reach. It is reset when the container exits.
func (r *Runtime) Dial(ctx context.Context, name string, to netip.AddrPort) (net.Conn, error) {
	source, err := r.live(name)
	if err != nil {
		return nil, err
	}
	if source.sharesNetwork {
		// Without raw.lxc, init is about to leave the host's namespace. A socket from there would reach the host's services.
		if now, err := r.readRunning(name); err != nil || now.Spec.Raw == "" {
			return nil, ErrNotRunning
		}
	}
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())})
	if to.Addr().Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	socket, err := source.init.openSocket(family)
	if err != nil {
		return nil, fmt.Errorf("open a socket in the container: %w", err)
	}
	defer socket.Close() // the connection has a copy
	if err := connect(ctx, socket, address); err != nil {
		return nil, fmt.Errorf("connect to %s: %w", to, err)
	}
	return source.init.bind(socket)
}

// A boundConn is a connection that ends with the init of a container. Its socket would otherwise keep the network namespace alive,
// and with it the addresses of a macvlan interface, while the container starts again here or on another member.
type boundConn struct {
	*net.TCPConn
	init *process
}

// bind returns a boundConn for a copy of a connected socket.
func (p *process) bind(socket *os.File) (net.Conn, error) {
	init, err := openProcess(p.pid) // waits for one handle must not overlap
	if init == nil {
		return nil, cmp.Or(err, ErrNotRunning)
	}
	if p.Exited() { // the PID may be another process's
		init.Close()
		return nil, ErrNotRunning
	}
	conn, err := net.FileConn(socket)
	if err != nil {
		init.Close()
		return nil, err
	}
	c := boundConn{conn.(*net.TCPConn), init}
	go func() {
		if init.Wait(context.Background()) == nil { // Close makes it fail
			_ = c.SetLinger(0) // unsent data would keep the socket
			c.Close()
		}
	}()
	return c, nil
}

func (c boundConn) Close() error {
	c.init.Close()
	return c.TCPConn.Close()
}

// openSocket creates a non-blocking TCP socket in the network namespace of p, in which the socket stays. Unlike onOwnThread, it
// reuses its thread, unless that cannot return to its own namespace.
func (p *process) openSocket(family int) (socket *os.File, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		isHome := true
		if unix.Gettid() == unix.Getpid() { // /proc/self reflects the main thread, so another one does the work
			socket, err = p.openSocket(family)
		} else {
			socket, isHome, err = p.openSocketOnThread(family)
		}
		if isHome {
			runtime.UnlockOSThread()
		}
	}()
	<-done
	return socket, err
}

// openSocketOnThread is openSocket for a locked thread. isHome says that the thread is in its own namespace again.
func (p *process) openSocketOnThread(family int) (socket *os.File, isHome bool, err error) {
	home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, true, err
	}
	defer unix.Close(home)
	if err := p.Control(func(fd int) error { return unix.Setns(fd, unix.CLONE_NEWNET) }); err != nil {
		return nil, true, err
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	isHome = unix.Setns(home, unix.CLONE_NEWNET) == nil
	if err != nil {
		return nil, isHome, err
	}
	return os.NewFile(uintptr(fd), "socket"), isHome, nil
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
