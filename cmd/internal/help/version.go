// Package help has what both programs say about themselves behind every command: the version, and manual pages, which are
// written from the help texts for distributions that package the programs.
package help

import "github.com/spf13/cobra"

// Version lets the root command and all below it print the version with --version, and do nothing else. Call it when all
// commands are there.
func Version(root *cobra.Command, version string) {
	root.SetVersionTemplate("{{.Version}}\n")
	root.PersistentFlags().Bool("version", false, "Print the version and exit")
	root.Version = version
	EachBelow(root, func(cmd *cobra.Command) { cmd.Version = version })
}

// EachBelow calls visit for every command below cmd, in the order of its help text.
func EachBelow(cmd *cobra.Command, visit func(*cobra.Command)) {
	for _, c := range cmd.Commands() {
		visit(c)
		EachBelow(c, visit)
	}
}
