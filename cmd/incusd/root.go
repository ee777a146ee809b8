package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"log/syslog"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"syscall"
	"time"

	sdaemon "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/internal/help"
	"incusd/internal/daemon"
	"incusd/internal/raftstore"
	"incusd/internal/server/webui"
	"incusd/internal/shared/buildinfo"
)

// options are the flags of the daemon.
type options struct {
	group   string
	logfile string
	syslog  bool
	trace   []string
	debug   bool
	verbose bool
}

func rootCommand() *cobra.Command {
	var o options
	run := func(*cobra.Command, []string) error { return runDaemon(o) }
	root := &cobra.Command{
		Use:   "incusd",
		Short: "Run the container and cluster daemon",
		Long: "Run the container and cluster daemon.\n\n" +
			"The daemon stores its state in INCUS_DIR (default /var/lib/incus). It serves the REST API on the\n" +
			"unix socket in that directory and, if set, on core.https_address. Manage it with incus.",
		Example:       "  incusd --group incus-admin\n  INCUS_DIR=/srv/incus incusd --verbose",
		Args:          noWords,
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE:          run,
	}
	flags := root.PersistentFlags()
	flags.StringVar(&o.group, "group", "", "Allow the members of `GROUP` to access the unix socket")
	flags.StringVar(&o.logfile, "logfile", "", "Write the log to `FILE` instead of stderr")
	flags.BoolVar(&o.syslog, "syslog", false, "Log to syslog")
	flags.StringArrayVar(&o.trace, "trace", nil, "Trace `TARGET`; any target enables debug logging (repeatable)")
	flags.BoolVarP(&o.debug, "debug", "d", false, "Show all debug messages")
	flags.BoolVarP(&o.verbose, "verbose", "v", false, "Show all information messages")
	root.AddCommand(
		&cobra.Command{Use: "daemon", Short: "Run the daemon", Hidden: true, Args: cobra.NoArgs, RunE: run},
		&cobra.Command{Use: "version", Short: "Print the protocol version", Args: cobra.NoArgs, Run: func(cmd *cobra.Command, _ []string) {
			fmt.Fprintln(cmd.OutOrStdout(), api.Version)
		}},
		activateCommand(), checkdirCommand(), waitreadyCommand(), shutdownCommand(), clusterCommand(), adminCommand(), help.ManualCommand(),
	)
	help.Version(root, api.Version+"\nBuild: "+buildinfo.Version())
	return root
}

// noWords accepts only empty arguments. Scripts start the daemon with "$OPTIONS", which may be empty.
func noWords(cmd *cobra.Command, args []string) error {
	return cobra.NoArgs(cmd, slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "" }))
}

// runDaemon runs the daemon until a signal, a call of the API or a failure ends it.
func runDaemon(o options) error {
	logger, closeLog, err := newLogger(o)
	if err != nil {
		return err
	}
	defer closeLog()
	logStart(logger)
	limitHeapGrowth()
	timing, err := timingFromEnvironment()
	if err != nil {
		return err
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGPWR)
	signal.Ignore(syscall.SIGHUP)
	cfg := daemon.Config{
		Paths: daemon.DefaultPaths(), Group: o.group, UI: uiFromEnvironment(logger), Timing: timing, Logger: logger,
		HostStopping: machineStops,
	}
	if err := useActivation(&cfg); err != nil {
		return err
	}
	d, err := daemon.Start(cfg)
	if err != nil {
		return explain(err)
	}
	notify(logger, sdaemon.SdNotifyReady)
	go feedWatchdog(d, logger)
	select {
	case s := <-signals:
		logger.Info("stopping", "signal", s.String())
		notify(logger, sdaemon.SdNotifyStopping)
		stop(d, s, signals)
	case <-d.Done():
		notify(logger, sdaemon.SdNotifyStopping)
	}
	return explain(d.Err())
}

// gcPercent is the daemon's default for GOGC. The cluster state is allocated amid short-lived objects, so the heap stays
// about as large as it may grow between two collections, even when the daemon is idle.
const gcPercent = 70

// limitHeapGrowth applies gcPercent unless the administrator has set GOGC.
func limitHeapGrowth() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
}

// logStart writes which version starts. It does so at every log level, because whoever reads a log needs to know that.
func logStart(logger *slog.Logger) {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "starting", 0)
	line.Add("version", buildinfo.Version(), "protocol", api.Version)
	_ = logger.Handler().Handle(context.Background(), line) // there is no other place to say that the log fails
}

// stop stops the daemon, and its containers if the machine goes down. After SIGTERM or SIGPWR it waits for operations.
// After another signal, or a second one, it does not.
func stop(d *daemon.Daemon, s os.Signal, more <-chan os.Signal) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if s != syscall.SIGTERM && s != syscall.SIGPWR {
		cancel()
	}
	go func() {
		select {
		case <-more:
			cancel()
		case <-ctx.Done():
		}
	}()
	if s == syscall.SIGPWR || s == syscall.SIGTERM && machineStops() {
		d.StopContainers(ctx)
	}
	limited, stopTimer := context.WithTimeout(ctx, d.ShutdownTime())
	defer stopTimer()
	d.Stop(limited)
}

// explain adds the next step to a refusal.
func explain(err error) error {
	var refusal *api.Error
	if !errors.As(err, &refusal) || refusal.NextStep() == "" {
		return err
	}
	return fmt.Errorf("%w\nHint: %s", err, refusal.NextStep())
}

func newLogger(o options) (*slog.Logger, func(), error) {
	level := slog.LevelWarn
	switch {
	case o.debug, len(o.trace) > 0:
		level = slog.LevelDebug
	case o.verbose:
		level = slog.LevelInfo
	}
	var out io.Writer = os.Stderr
	closeLog := func() {}
	switch {
	case o.logfile != "":
		f, err := os.OpenFile(o.logfile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, nil, fmt.Errorf("open the log: %w", err)
		}
		out, closeLog = f, func() { f.Close() }
	case o.syslog:
		w, err := syslog.New(syslog.LOG_DAEMON|syslog.LOG_INFO, "incusd")
		if err != nil {
			return nil, nil, fmt.Errorf("open syslog: %w", err)
		}
		out, closeLog = w, func() { w.Close() }
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level})), closeLog, nil
}

// Limits for INCUS_ELECTION_TIMEOUT. With a shorter time a busy machine would cause needless elections. With a longer
// time the cluster would be without a leader for too long.
const (
	minElection = 50 * time.Millisecond
	maxElection = 30 * time.Second
)

// timingFromEnvironment reads INCUS_ELECTION_TIMEOUT, in milliseconds. It is how long followers wait for the leader
// (see raftstore.Timing), and overrides cluster.election_timeout.
func timingFromEnvironment() (raftstore.Timing, error) {
	text := os.Getenv("INCUS_ELECTION_TIMEOUT")
	if text == "" {
		return raftstore.Timing{}, nil
	}
	ms, err := strconv.Atoi(text)
	d := time.Duration(ms) * time.Millisecond
	if err != nil || d < minElection || d > maxElection {
		return raftstore.Timing{}, fmt.Errorf("INCUS_ELECTION_TIMEOUT is %q, expected milliseconds from %d to %d", text, minElection.Milliseconds(), maxElection.Milliseconds())
	}
	return raftstore.Timing{Election: d}, nil
}

// uiFromEnvironment reads INCUS_UI. A wrong folder keeps no member from starting.
func uiFromEnvironment(logger *slog.Logger) string {
	folder := os.Getenv("INCUS_UI")
	if err := webui.Check(folder); folder != "" && err != nil {
		logger.Warn("INCUS_UI does not contain a web interface; serving the built-in page", "err", err)
	}
	return folder
}
