// Package instance implements the top-level commands on instances, such as launch, list, start, exec and delete.
package instance

import (
	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
)

// NewCommands returns the top-level commands that operate on instances.
func NewCommands(a *cli.App) []*cobra.Command {
	return append(stateCommands(a),
		consoleCommand(a),
		copyCommand(a),
		createCommand(a),
		deleteCommand(a),
		execCommand(a),
		exportCommand(a),
		importCommand(a),
		launchCommand(a),
		listCommand(a),
		moveCommand(a),
		persistCommand(a),
		portForwardCommand(a),
		rebuildCommand(a),
		renameCommand(a),
		shellCommand(a),
		signalCommand(a),
		snapshotCommand(a),
		topCommand(a),
		updateCommand(a),
		waitCommand(a),
	)
}

// completeEachInstance completes every argument with instance names.
func completeEachInstance(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, start string) ([]string, cobra.ShellCompDirective) {
		return a.CompleteInstances(len(args))(cmd, args, start)
	}
}
