package root

import (
	"fmt"

	"github.com/spf13/cobra"

	"incusd/cmd/internal/help"
)

// extendHelp adds --sub-commands, which makes help list subcommands recursively.
func extendHelp(root *cobra.Command) {
	all := root.PersistentFlags().Bool("sub-commands", false, "List subcommands recursively in the help")
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		defaultHelp(cmd, args)
		if !*all || !cmd.HasAvailableSubCommands() {
			return
		}
		fmt.Fprintln(cmd.OutOrStdout(), "\nAll commands:")
		help.EachBelow(cmd, func(c *cobra.Command) {
			if c.IsAvailableCommand() {
				fmt.Fprintf(cmd.OutOrStdout(), "  %-42s %s\n", c.CommandPath(), c.Short)
			}
		})
	})
	// Accept --all for compatibility: Incus hides some commands without it, and this client does not.
	root.InitDefaultHelpCmd()
	for _, words := range [][]string{{}, {"help"}} {
		if cmd, _, err := root.Find(words); err == nil {
			cmd.Flags().BoolP("all", "a", false, "")
			cmd.Flags().Lookup("all").Hidden = true
		}
	}
}
