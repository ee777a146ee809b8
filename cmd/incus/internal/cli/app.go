// Package cli holds what all commands share: the App of one invocation, with its standard streams, global flags,
// configuration and connection to a remote, and helpers for arguments, completion, editing, progress and errors.
//
// Commands reach the process environment through System, so tests can run them in-process. The package knows no
// individual command.
package cli

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

const (
	// OperationTimeout limits the wait for a bootstrap or a join. A cluster gives a joining server ten minutes before
	// it revokes the token.
	OperationTimeout = 10 * time.Minute
	DateFormat       = "2006/01/02 15:04 MST"
)

// App is one run of the command line.
type App struct {
	*System
	// output is stdout. All commands print to it.
	output                            *trackingWriter
	Project                           string
	forceLocal, debug, verbose, Quiet bool
	// conf has the user's settings for the command line, from the files in dirs. It is nil until they are read.
	conf *conf.Config
	Dirs conf.Dirs
	// Conn is the remote to which the last connection was made.
	Conn      *Connection
	staleOnce sync.Once
	warned    sync.Map // the texts that warnUnsupported has printed
	// OnProgress, if set, hears the progress of operations.
	OnProgress func(progress string)
	// OmitHints is true if errors are printed without hints; see exec.
	OmitHints bool
	// stale is the first answer that was marked as stale; nil if there was none.
	stale *client.Stale
}

// New returns the state for one command line. It does not modify w.
func New(sys *System) *App {
	copied := *sys
	a := &App{System: &copied, output: &trackingWriter{Writer: sys.Stdout}, Conn: &Connection{}}
	copied.Stdout = a.output
	return a
}

// AddGlobalFlags adds the flags that every command accepts to the root command.
func (a *App) AddGlobalFlags(root *cobra.Command) {
	flags := root.PersistentFlags()
	flags.StringVar(&a.Project, "project", a.Getenv("INCUS_PROJECT"), "Use the project called `NAME`")
	flags.BoolVar(&a.forceLocal, "force-local", false, "Use the local unix socket, and leave config.yml aside")
	flags.BoolVar(&a.debug, "debug", false, "Print every request to stderr")
	flags.BoolVarP(&a.verbose, "verbose", "v", false, "Print the reason code of an error, too")
	flags.BoolVarP(&a.Quiet, "quiet", "q", false, "Print no progress and no confirmations")
}

// Finish ends a command that returned err: it saves the connection state, prints the error and returns the exit code.
func (a *App) Finish(ctx context.Context, err error) int {
	a.saveConnection()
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
	a.PrintError(a.explainUntrusted(ctx, err))
	return 1
}

// logger returns a logger for the client's requests if the flags ask for it, otherwise nil.
func (a *App) logger() *slog.Logger {
	if !a.debug {
		return nil
	}
	return slog.New(slog.NewTextHandler(a.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
