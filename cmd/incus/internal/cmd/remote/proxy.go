package remote

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

func proxyCommand(a *cli.App) *cobra.Command {
	var timeout int
	cmd := &cobra.Command{
		Use:   "proxy <remote>: <socket>",
		Short: "Expose a remote on a local unix socket",
		Long: "Expose a remote on a local unix socket, authenticating with the client certificate.\n\n" +
			"The proxy runs until interrupted. Only the current user can access the socket.",
		Example:           "  incus remote proxy prod: /tmp/prod.socket\n  INCUS_SOCKET=/tmp/prod.socket terraform plan",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ConnectRemote(trimColon(args[0]))
			if err != nil {
				return err
			}
			if _, _, err := c.Server(cmd.Context()); err != nil {
				return err
			}
			socket, err := listenUnixPrivate(args[1])
			if err != nil {
				return err
			}
			ctx, stop := context.WithCancel(cmd.Context())
			defer stop()
			if timeout > 0 {
				socket = stopWhenIdle(socket, time.Duration(timeout)*time.Second, stop)
			}
			return serveUntilDone(ctx, socket, c.Proxy())
		},
	}
	cmd.Flags().IntVar(&timeout, "timeout", 0, "Exit after `SECONDS` without a connection; 0 means never")
	return cmd
}

// serveUntilDone serves HTTP on listener until ctx is done.
func serveUntilDone(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// listenUnixPrivate listens on a Unix socket with mode 0600, replacing a stale socket.
func listenUnixPrivate(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil {
		conn, err := net.Dial("unix", path)
		switch {
		case err == nil:
			conn.Close()
			return nil, api.Errorf(api.Conflict, "Another program listens on %s", path).WithHint("choose another path")
		case info.Mode()&os.ModeSocket == 0:
			return nil, api.Errorf(api.Conflict, "%s already exists and is not a socket", path).WithHint("choose another path")
		}
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	before := unix.Umask(0o177)
	defer unix.Umask(before)
	return net.Listen("unix", path)
}

// An idleListener runs a callback after it has had no open connection for timeout.
type idleListener struct {
	net.Listener
	timeout time.Duration
	timer   *time.Timer
	mu      sync.Mutex
	open    int
}

func stopWhenIdle(l net.Listener, timeout time.Duration, stop func()) *idleListener {
	idle := &idleListener{Listener: l, timeout: timeout}
	idle.timer = time.AfterFunc(timeout, func() {
		idle.mu.Lock()
		defer idle.mu.Unlock()
		if idle.open == 0 {
			stop()
		}
	})
	return idle
}

func (l *idleListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open++
	l.timer.Stop()
	return &countedConn{Conn: conn, closed: sync.OnceFunc(l.connClosed)}, nil
}

func (l *idleListener) connClosed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
	if l.open == 0 {
		l.timer.Reset(l.timeout)
	}
}

// A countedConn calls closed when it is closed.
type countedConn struct {
	net.Conn
	closed func()
}

func (c *countedConn) Close() error {
	defer c.closed()
	return c.Conn.Close()
}
