// Command incus is the command-line client. It reaches the cluster only through the REST API, using package client.
// Its only state is the user's configuration; see package conf.
//
// Each command group is a package under internal/cmd, and internal/cmd/root assembles them. Package internal/cli holds
// what they share.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/root"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C terminates the process immediately
	code := root.Run(ctx, cli.NewSystem(), os.Args[1:])
	stop()
	os.Exit(code)
}
