package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	sdaemon "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"incusd/internal/daemon"
	"incusd/internal/shared/bounded"
)

// activateCommand is for a service manager that holds the socket and starts the daemon at the first connection. The
// service manager runs this command at boot.
func activateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "activateifneeded",
		Short: "Start the daemon through socket activation if needed",
		Long: "Start the daemon through socket activation if needed.\n\n" +
			"The daemon is needed if it listens on the network or is a cluster member. In that case, this command\n" +
			"connects to the unix socket and waits for a response. Otherwise it does nothing.",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			needed, err := daemon.DefaultPaths().NeedsStart()
			if err == nil && needed {
				_, _, err = socket().Server(cmd.Context())
			}
			return explain(err)
		},
	}
}

// checkdirCommand is for units and packages, which must not put even a socket into the directory of another product.
func checkdirCommand() *cobra.Command {
	return &cobra.Command{
		Use: "checkdir", Short: "Fail if the state directory belongs to another product", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return explain(daemon.DefaultPaths().CheckOurs()) },
	}
}

// useActivation takes the unix socket from systemd, if systemd has opened one.
func useActivation(cfg *daemon.Config) error {
	listeners, err := activation.Listeners()
	if err != nil {
		return fmt.Errorf("sockets passed by systemd: %w", err)
	}
	for _, l := range listeners {
		if socket, ok := l.(*net.UnixListener); ok {
			cfg.ListenUnix = func() (net.Listener, error) { return socket, nil }
			cfg.Activated = true
			return nil
		}
	}
	return nil
}

// machineStops reports whether systemd is about to stop or restart this machine. A service learns that by SIGTERM only, as
// when it is restarted alone.
func machineStops() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	state, _, _ := bounded.Run(exec.CommandContext(ctx, "systemctl", "is-system-running")) // it fails unless all is well
	return strings.TrimSpace(string(state)) == "stopping"
}

// notify tells systemd about the daemon's state, if systemd is there.
func notify(logger *slog.Logger, what string) {
	if _, err := sdaemon.SdNotify(false, what); err != nil {
		logger.Warn("systemd notification failed", "err", err)
	}
}

// feedWatchdog tells systemd that the daemon is not stuck, if systemd wants to know, until the daemon has ended.
func feedWatchdog(d *daemon.Daemon, logger *slog.Logger) {
	limit, err := sdaemon.SdWatchdogEnabled(false)
	if err != nil {
		logger.Warn("systemd watchdog failed", "err", err)
	}
	for limit > 0 {
		d.Pulse()
		notify(logger, sdaemon.SdNotifyWatchdog)
		select {
		case <-time.After(limit / 4):
		case <-d.Done():
			return
		}
	}
}
