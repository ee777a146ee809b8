package cli

import (
	"context"
	"crypto/x509"
	"io"
	"net"
	"os"
	"os/user"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"incusd/api"
	"incusd/client"
)

// System has everything that the command line needs from outside its process.
type System struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Whether a person uses that end of the stream.
	StdinIsTerminal, StdoutIsTerminal, StderrIsTerminal bool
	Getenv                                              func(string) string
	Home                                                string         // the user's home directory in /etc/passwd; "" if it has none
	Location                                            *time.Location // the time zone for output
	// LocalClient returns a client of the local daemon.
	LocalClient func(client.Options) *client.Client
	// FindMember looks for a member at the addresses of a join token.
	FindMember func(context.Context, *api.ClusterMemberJoinToken) (string, *x509.Certificate, error)
	// RemoteCertificate returns the certificate that the server at an address shows, without verifying it.
	RemoteCertificate func(ctx context.Context, address string) (*x509.Certificate, error)
	// Preflight asks a member what would keep a server from joining.
	Preflight func(context.Context, string, *x509.Certificate, api.JoinRequest) (*api.JoinReport, error)
	// ReadPassword calls ask, and then reads a line from the terminal without showing it. It is nil if there is no
	// terminal.
	ReadPassword func(ask func()) (string, error)
	// Statfs returns the type of the file system at a path, and how many bytes are free on it.
	Statfs func(path string) (kind string, free uint64)
	// CheckListen fails if the machine cannot listen on the address.
	CheckListen func(address string) error
	// LocalAddress returns an address at which other servers may reach this one, or "".
	LocalAddress func() string
	// MakeRaw passes every key on to the reader of stdin, also Ctrl-C, until restore is called.
	MakeRaw func() (restore func(), err error)
	// TerminalSize returns the size of the terminal in characters.
	TerminalSize func() (width, height int)
	// NotifySignals returns the signals that this process gets, until stop is called. They have no other effect meanwhile.
	NotifySignals func() (signals <-chan os.Signal, stop func())
	// RunEditor lets the user change a text.
	RunEditor func(ctx context.Context, text []byte) ([]byte, error)
}

// NewSystem returns the real world of this process.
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

// homeDir returns the home directory of the user who runs this process, from /etc/passwd. It reads that file only if
// HOME is not set.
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

// statfs asks the kernel for the file system at path.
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

// checkListen tries to listen on the address.
func checkListen(address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}

// localAddress returns the first global unicast address of this machine.
func localAddress() string {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			return network.IP.String()
		}
	}
	return ""
}

func (a *App) StateDir() string { return client.StateDir(a.Getenv) }
