package root

import (
	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/internal/help"
)

// flagCollections has the flags that name an existing object in every command, and the API's collection of those objects.
var flagCollections = map[string]string{
	"project": "projects", "target-project": "projects", "profile": "profiles", "storage": "storage-pools",
}

// completeCommonFlags registers the completion of flagCollections for all commands.
func completeCommonFlags(a *cli.App, root *cobra.Command) {
	cli.MustCompleteFlag(root, "project", a.CompleteCollection("projects"))
	help.EachBelow(root, func(cmd *cobra.Command) {
		for flag, collection := range flagCollections {
			if cmd.Flags().Lookup(flag) == nil {
				continue
			}
			if _, registered := cmd.GetFlagCompletionFunc(flag); !registered {
				cli.MustCompleteFlag(cmd, flag, a.CompleteCollection(collection))
			}
		}
	})
}
