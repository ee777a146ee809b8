package cli

import (
	"context"
	"crypto/x509"
	"io"
	"net"
	"net/netip"
	"os"
	"os/user"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"incusd/api"
	"incusd/client"
	"incusd/internal/shared/hostaddr"
)

// System is the process environment that commands depend on. Tests substitute its fields.
type System struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Whether each stream is a terminal.
	StdinIsTerminal, StdoutIsTerminal, StderrIsTerminal bool
	Getenv                                              func(string) string
	Home                                                string         // from /etc/passwd; "" if unknown
	Location                                            *time.Location // the time zone for output
	// LocalClient returns a client for the local daemon.
	LocalClient func(client.Options) *client.Client
	// FindMember locates a reachable member at the addresses in a join token.
	FindMember func(context.Context, *api.ClusterMemberJoinToken) (string, *x509.Certificate, error)
	// RemoteCertificate fetches the certificate of the server at address without verifying it.
	RemoteCertificate func(ctx context.Context, address string) (*x509.Certificate, error)
	// Preflight asks a member for the problems that would prevent a join.
	Preflight func(context.Context, string, *x509.Certificate, api.JoinRequest) (*api.JoinReport, error)
	// ReadPassword calls ask and reads a line with echo disabled. It is nil without a terminal.
	ReadPassword func(ask func()) (string, error)
	// Statfs returns the file system type and the free bytes at path.
	Statfs func(path string) (kind string, free uint64)
	// CheckListen fails if this host cannot listen on address.
	CheckListen func(address string) error
	// LocalAddress returns an address of this host that other servers may reach, or "".
	LocalAddress func() string
	// MakeRaw puts the terminal into raw mode until restore is called.
	MakeRaw func() (restore func(), err error)
	// TerminalSize returns the size of the terminal in characters.
	TerminalSize func() (width, height int)
	// NotifySignals delivers signals to a channel, replacing their default action, until stop is called.
	NotifySignals func() (signals <-chan os.Signal, stop func())
	// RunEditor lets the user edit text.
	RunEditor func(ctx context.Context, text []byte) ([]byte, error)
}

// NewSystem returns the System of this process.
func NewSystem() *System {
	sys := &System{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		StdinIsTerminal:  term.IsTerminal(int(os.Stdin.Fd())),
		StdoutIsTerminal: term.IsTerminal(int(os.Stdout.Fd())),
		StderrIsTerminal: term.IsTerminal(int(os.Stderr.Fd())),
		Getenv:           os.Getenv,
		Home:             homeDir(),
		Location:         time.Local,
		LocalAddress:     localAddress,
		FindMember: func(ctx context.Context, token *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
			return client.FindMember(ctx, nil, token)
		},
	}
	sys.RemoteCertificate = func(ctx context.Context, address string) (*x509.Certificate, error) {
		return client.RemoteCertificate(ctx, nil, address)
	}
	sys.Preflight = func(ctx context.Context, address string, cert *x509.Certificate, req api.JoinRequest) (*api.JoinReport, error) {
		req.Time = time.Now().UTC()
		return client.Preflight(ctx, nil, address, cert, req)
	}
	if sys.StdinIsTerminal {
		sys.ReadPassword = readPassword
	}
	sys.Statfs, sys.CheckListen = statfs, checkListen
	sys.MakeRaw, sys.TerminalSize, sys.NotifySignals = makeRaw, terminalSize, notifySignals
	sys.LocalClient = func(opts client.Options) *client.Client {
		path, project := client.SocketPath("", sys.Getenv)
		return client.Unix(path, opts).WithProject(project)
	}
	sys.RunEditor = func(ctx context.Context, text []byte) ([]byte, error) { return runEditor(ctx, sys.Getenv, text) }
	return sys
}

// homeDir returns the current user's home directory from /etc/passwd, or "" if HOME is set.
func homeDir() string {
	if os.Getenv("HOME") != "" {
		return ""
	}
	u, err := user.LookupId(strconv.Itoa(os.Geteuid()))
	if err != nil {
		return ""
	}
	return u.HomeDir
}

// statfs implements System.Statfs. The only type it identifies is btrfs.
func statfs(path string) (kind string, free uint64) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return "", 0
	}
	if s.Type == unix.BTRFS_SUPER_MAGIC {
		kind = "btrfs"
	}
	return kind, s.Bavail * uint64(s.Bsize)
}

// checkListen implements System.CheckListen.
func checkListen(address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}

// localAddress implements System.LocalAddress.
func localAddress() string {
	addresses := hostaddr.Read().Preferred(netip.Prefix{})
	if len(addresses) == 0 {
		return ""
	}
	return addresses[0].String()
}

// StateDir returns the state directory of the local daemon.
func (a *App) StateDir() string { return client.StateDir(a.Getenv) }
