// Package cli holds what all commands share: the App of one invocation, with its standard streams, global flags,
// configuration and connection to a remote, and helpers for arguments, completion, editing, progress and errors.
//
// Commands reach the process environment through System, so tests can run them in-process. The package knows no
// individual command.
package cli

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

const (
	// OperationTimeout bounds the wait for a bootstrap or a join. A cluster revokes a joining server's token after ten
	// minutes.
	OperationTimeout = 10 * time.Minute
	// DateFormat is the layout of FormatTime.
	DateFormat = "2006/01/02 15:04 MST"
)

// App is the state of one invocation of the client.
type App struct {
	*System

	// Project and Quiet are the values of --project and --quiet.
	Project string
	Quiet   bool
	// Dirs are the configuration directories. They are set when the configuration is loaded.
	Dirs conf.Dirs
	// Conn describes the most recent connection to a remote.
	Conn *Connection
	// OnProgress, if set, receives the progress text of operations.
	OnProgress func(progress string)
	// OmitHints suppresses the hints below error messages.
	OmitHints bool

	forceLocal, debug, verbose bool

	output    *trackingWriter // wraps stdout; all commands write through it
	stderr    io.Writer       // without the replacement of control characters
	conf      *conf.Config    // nil until loaded
	stale     *client.Stale   // the first response marked as stale, or nil
	staleOnce sync.Once
	warned    sync.Map // warnings already printed by warnUnsupported

	statusMu sync.Mutex
	status   string // the text of the status line on the terminal, or ""
}

// New returns the state for one invocation. It does not modify sys.
func New(sys *System) *App {
	copied := *sys
	a := &App{System: &copied, output: &trackingWriter{Writer: sys.Stdout}, stderr: sys.Stderr, Conn: &Connection{}}
	a.Stdout, a.Stderr = a.output, escapingWriter{a.stderr}
	if a.StdoutIsTerminal {
		a.EscapeStdout()
	}
	return a
}

// AddGlobalFlags adds the flags that every command accepts to the root command.
func (a *App) AddGlobalFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&a.Project, "project", a.Getenv("INCUS_PROJECT"), "Use the project `NAME`")
	flags.BoolVar(&a.forceLocal, "force-local", false, "Use the local unix socket and ignore config.yml")
	flags.BoolVar(&a.debug, "debug", false, "Log every API request to stderr")
	flags.BoolVarP(&a.verbose, "verbose", "v", false, "Include the reason code in error messages")
	flags.BoolVarP(&a.Quiet, "quiet", "q", false, "Suppress progress and confirmation messages")
}

// Finish ends a command that returned err: it saves the connection state, prints the error and returns the exit code.
func (a *App) Finish(ctx context.Context, err error) int {
	a.saveConnection()
	a.saveMembers()
	if a.output.err != nil && (err == nil || errors.Is(err, a.output.err)) {
		err = a.output.exitError()
	}
	var exit ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.Code
	}
	a.PrintError(a.explainOldServer(ctx, a.explainUntrusted(ctx, err)))
	return 1
}

// logger returns a request logger if --debug is set, and nil otherwise.
func (a *App) logger() *slog.Logger {
	if !a.debug {
		return nil
	}
	return slog.New(slog.NewTextHandler(a.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
