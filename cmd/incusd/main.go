// Command incusd is the clustering daemon.
//
// It has no logic of its own: it reads flags and environment, starts package daemon, and stops it when a signal
// arrives. Its commands for a stopped server use package recovery.
package main

import (
	"fmt"
	"os"

	_ "incusd/cmd/incusd/internal/early"
	"incusd/internal/host/proxy/relay"
	"incusd/internal/host/runtime"
	"incusd/internal/workload/guard"
	"incusd/internal/workload/images"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == images.RenderFlag {
		os.Exit(images.RenderMain())
	}
	if len(os.Args) == 3 && os.Args[1] == relay.Command {
		os.Exit(relay.Main())
	}
	if len(os.Args) == 2 && os.Args[1] == runtime.FilesCommand {
		os.Exit(runtime.ServeFiles())
	}
	if len(os.Args) == 4 && os.Args[1] == runtime.DHCPCommand {
		os.Exit(runtime.RunDHCPClient(os.Args[2], os.Args[3]))
	}
	if len(os.Args) == 4 && os.Args[1] == guard.Command {
		os.Exit(guard.Main(os.Args[2], os.Args[3]))
	}
	if err := rootCommand().Execute(); err != nil {
		fmt.Fprintf(os.Stderr, "Error: %v\n", err)
		os.Exit(1)
	}
}
