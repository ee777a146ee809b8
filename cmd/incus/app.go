package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"os/user"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/internal/help"
)

const (
	// operationLimit limits the wait for a bootstrap or a join. A cluster gives a joining server ten minutes before
	// it revokes the token.
	operationLimit = 10 * time.Minute
	dateFormat     = "2006/01/02 15:04 MST"
)

// world has everything that the command line needs from outside its process.
type world struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	// Whether a person uses that end of the stream.
	stdinTerminal, stdoutTerminal, stderrTerminal bool
	getenv                                        func(string) string
	home                                          string         // the user's home directory in /etc/passwd; "" if it has none
	location                                      *time.Location // the time zone for output
	// connect returns a client of the local daemon.
	connect func(client.Options) *client.Client
	// findMember looks for a member at the addresses of a join token.
	findMember func(context.Context, *api.ClusterMemberJoinToken) (string, *x509.Certificate, error)
	// remoteCertificate returns the certificate that the server at an address shows, without verifying it.
	remoteCertificate func(ctx context.Context, address string) (*x509.Certificate, error)
	// preflight asks a member what would keep a server from joining.
	preflight func(context.Context, string, *x509.Certificate, api.JoinRequest) (*api.JoinReport, error)
	// hidden calls ask, and then reads a line from the terminal without showing it. It is nil if there is no
	// terminal.
	hidden func(ask func()) (string, error)
	// disk returns the type of the file system at a path, and how many bytes are free on it.
	disk func(path string) (kind string, free uint64)
	// canListen fails if the machine cannot listen on the address.
	canListen func(address string) error
	// localAddress returns an address at which other servers may reach this one, or "".
	localAddress func() string
	// raw passes every key on to the reader of stdin, also Ctrl-C, until restore is called.
	raw func() (restore func(), err error)
	// size returns the size of the terminal in characters.
	size func() (width, height int)
	// signals returns the signals that this process gets, until stop is called. They have no other effect meanwhile.
	signals func() (signals <-chan os.Signal, stop func())
	// edit lets the user change a text.
	edit func(ctx context.Context, text []byte) ([]byte, error)
}

// systemWorld returns the real world of this process.
func systemWorld() *world {
	w := &world{
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr,
		stdinTerminal:  term.IsTerminal(int(os.Stdin.Fd())),
		stdoutTerminal: term.IsTerminal(int(os.Stdout.Fd())),
		stderrTerminal: term.IsTerminal(int(os.Stderr.Fd())),
		getenv:         os.Getenv,
		home:           home(),
		location:       time.Local,
		localAddress:   localAddress,
		findMember: func(ctx context.Context, token *api.ClusterMemberJoinToken) (string, *x509.Certificate, error) {
			return client.FindMember(ctx, nil, token)
		},
	}
	w.remoteCertificate = func(ctx context.Context, address string) (*x509.Certificate, error) {
		return client.RemoteCertificate(ctx, nil, address)
	}
	w.preflight = func(ctx context.Context, address string, cert *x509.Certificate, req api.JoinRequest) (*api.JoinReport, error) {
		req.Time = time.Now().UTC()
		return client.Preflight(ctx, nil, address, cert, req)
	}
	if w.stdinTerminal {
		w.hidden = hidden
	}
	w.disk, w.canListen = disk, canListen
	w.raw, w.size, w.signals = rawTerminal, terminalSize, commandSignals
	w.connect = func(opts client.Options) *client.Client {
		path, project := client.SocketPath("", w.getenv)
		return client.Unix(path, opts).WithProject(project)
	}
	w.edit = func(ctx context.Context, text []byte) ([]byte, error) { return runEditor(ctx, w.getenv, text) }
	return w
}

// home returns the home directory of the user who runs this process, from /etc/passwd. It reads that file only if
// HOME is not set.
func home() string {
	if os.Getenv("HOME") != "" {
		return ""
	}
	u, err := user.LookupId(strconv.Itoa(os.Geteuid()))
	if err != nil {
		return ""
	}
	return u.HomeDir
}

// hidden reads a line from the terminal without showing it. It switches the echo off before it asks, so that the
// answer of a fast typist is not shown either. After Ctrl-C the terminal is as it was before.
func hidden(ask func()) (string, error) {
	fd := int(os.Stdin.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	restore := func() { _ = term.Restore(fd, before) }
	defer restore()
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt)
	defer signal.Stop(interrupted)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-interrupted:
			restore()
		case <-done:
		}
	}()
	quiet, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return "", err
	}
	quiet.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, quiet); err != nil {
		return "", err
	}
	ask()
	text, err := term.ReadPassword(fd)
	return string(text), err
}

// disk asks the kernel for the file system at path.
func disk(path string) (kind string, free uint64) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return "", 0
	}
	if s.Type == unix.BTRFS_SUPER_MAGIC {
		kind = "btrfs"
	}
	return kind, s.Bavail * uint64(s.Bsize)
}

// canListen tries to listen on the address.
func canListen(address string) error {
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

// app is one run of the command line.
type app struct {
	*world
	// printed is stdout. All commands print to it.
	printed                           *output
	project                           string
	forceLocal, debug, verbose, quiet bool
	// conf has the user's settings for the command line, from the files in dirs. It is nil until they are read.
	conf *conf.Config
	dirs conf.Dirs
	// used is the remote to which the last connection was made.
	used         *usedRemote
	staleWarning sync.Once
	warned       sync.Map // the texts that warnUnsupported has printed
	// following, if set, hears the progress of operations.
	following func(progress string)
	// bare is true if errors are printed without hints; see exec.
	bare bool
	// stale is the first answer that was marked as stale; nil if there was none.
	stale *client.Stale
}

// newApp returns the state for one command line. It does not modify w.
func newApp(w *world) *app {
	own := *w
	a := &app{world: &own, printed: &output{Writer: w.stdout}, used: &usedRemote{}}
	own.stdout = a.printed
	return a
}

// addGlobalFlags adds the flags that every command accepts to the root command.
func (a *app) addGlobalFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&a.project, "project", a.getenv("INCUS_PROJECT"), "Use the project called `NAME`")
	flags.BoolVar(&a.forceLocal, "force-local", false, "Use the local unix socket, and leave config.yml aside")
	flags.BoolVar(&a.debug, "debug", false, "Print every request to stderr")
	flags.BoolVarP(&a.verbose, "verbose", "v", false, "Print the reason code of an error, too")
	flags.BoolVarP(&a.quiet, "quiet", "q", false, "Print no progress and no confirmations")
}

// finish ends a command that returned err: it saves the connection state, prints the error and returns the exit code.
func (a *app) finish(ctx context.Context, err error) int {
	a.remember()
	if a.printed.err != nil && (err == nil || errors.Is(err, a.printed.err)) {
		err = a.printed.incomplete()
	}
	var said saidError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &said):
		return said.code
	}
	a.report(a.explainTrust(ctx, err))
	return 1
}

// run executes one command line and returns its exit code.
func run(ctx context.Context, w *world, args []string) int {
	a := newApp(w)
	root := a.rootCommand()
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	args, isProgram, err := a.expand(args)
	switch {
	case err != nil:
	case isProgram:
		err = a.runOther(ctx, args)
	default:
		root.SetArgs(args)
		err = root.ExecuteContext(ctx)
	}
	return a.finish(ctx, err)
}

func (a *app) rootCommand() *cobra.Command {
	explain := false
	root := parent("incus", "Run containers on servers, and manage clusters of them",
		a.adminCommand(),
		a.aliasCommand(),
		a.clusterCommand(),
		a.configCommand(),
		a.defaultCommand(),
		a.fileCommand(),
		a.imageCommand(),
		a.publishCommand(),
		a.infoCommand(),
		a.monitorCommand(),
		a.networkCommand(),
		a.operationCommand(),
		a.profileCommand(),
		a.projectCommand(),
		a.queryCommand(),
		a.remoteCommand(),
		a.webuiCommand(),
		a.storageCommand(),
		a.versionCommand(),
		a.warningCommand(),
		help.ManualCommand(),
	)
	root.AddCommand(a.instanceCommands()...)
	addAbsent(root)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if explain {
			return api.Errorf(api.NotImplemented, "This version does not have the flag --explain of Incus; nothing was done").WithHint("usage: %s", cmd.UseLine())
		}
		if err := a.configure(); err != nil {
			return err
		}
		return chooseFormat(cmd, a.settings().Preferences()["list_format"])
	}
	help.Version(root, api.Version)
	giveHelp(root)

	flags := root.PersistentFlags()
	flags.BoolVar(&explain, "explain", false, "")
	flags.Lookup("explain").Hidden = true
	a.addGlobalFlags(root)
	return root
}

// parent returns a command that only has other commands below it.
func parent(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	cmd.AddCommand(children...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		err := api.Errorf(api.BadRequest, "unknown command %q for %q", args[0], cmd.CommandPath())
		cmd.SuggestionsMinimumDistance = 2
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			return err.WithHint("did you mean %s? See %s --help", strings.Join(near, " or "), cmd.CommandPath())
		}
		return err.WithHint("see %s --help", cmd.CommandPath())
	}
	return cmd
}

// argCount refuses any other number of arguments, and shows the command's usage.
func argCount(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) >= least && (most < 0 || len(args) <= most) {
			return nil
		}
		return api.Errorf(api.BadRequest, "Invalid number of arguments").WithHint("usage: %s", cmd.UseLine())
	}
}

// logger returns a logger for the client's requests if the flags ask for it, otherwise nil.
func (a *app) logger() *slog.Logger {
	if !a.debug {
		return nil
	}
	return slog.New(slog.NewTextHandler(a.stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// say tells the user what was done.
func (a *app) say(format string, args ...any) {
	if !a.quiet {
		fmt.Fprintf(a.stdout, format+"\n", args...)
	}
}

// warn tells the user about a problem that does not stop the command.
func (a *app) warn(format string, args ...any) {
	fmt.Fprintf(a.stderr, "Warning: "+format+"\n", args...)
}

// warnUnsupported prints a warning of the server, once per command.
func (a *app) warnUnsupported(text string) {
	if _, repeated := a.warned.LoadOrStore(text, true); !repeated {
		fmt.Fprintln(a.stderr, "Warning:", text)
	}
}

// warnStale warns, once per command, that the output may be out of date.
func (a *app) warnStale(s client.Stale) {
	a.staleWarning.Do(func() {
		a.stale = &s
		why := "this answer may be out of date"
		switch s.Reason {
		case api.NoQuorum:
			why = "this cluster has no quorum"
		case api.MemberRemoved:
			why = "this server was removed from the cluster"
		case api.MemberFenced:
			why = "this member was shut out when its cluster was recovered"
		case api.MemberCopied:
			why = "this server is a copy of a member that runs elsewhere"
		}
		since := ""
		if !s.Since.IsZero() {
			since = ", since " + a.date(s.Since)
		}
		a.warn("%s (%s); showing what this member last knew (index %d%s)", why, string(s.Reason), s.Index, since)
		if s.Voters > 0 {
			a.warn("%s", missing(s))
		}
	})
}

// notThere returns the error for something that is not in a list. If the list may be out of date, the error says that
// the member does not know whether it exists.
func (a *app) notThere(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if a.stale != nil {
		return refuse(a.stale.Reason, "%v: this member does not know whether it exists (%s)", a.stale.Reason, text)
	}
	return errors.New(text)
}

// missing says which members must come back so that the cluster can make changes again, and what to do.
func missing(s client.Stale) string {
	present := s.Voters - len(s.Missing)
	const elected = "a leader is being elected, or does not reach this member; if it stays so, see: incus cluster doctor"
	switch {
	case len(s.Missing) == 0:
		return fmt.Sprintf("all %d voters answer; %s", s.Voters, elected)
	case present > s.Voters/2:
		return fmt.Sprintf("%d of %d voters answer (missing: %s); %s", present, s.Voters, strings.Join(s.Missing, ", "), elected)
	}
	answer, needed := "answer", "are"
	if present == 1 {
		answer = "answers"
	}
	if s.Voters == 1 {
		needed = "is"
	}
	return fmt.Sprintf("%d of %d voters %s, %d %s needed; start those that are missing: %s. What keeps them away: incus cluster doctor",
		present, s.Voters, answer, s.Voters/2+1, needed, strings.Join(s.Missing, ", "))
}

// date writes a time for people. The zero time is written as "".
func (a *app) date(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.In(a.location).Format(dateFormat)
}
