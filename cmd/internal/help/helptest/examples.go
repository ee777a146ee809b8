package helptest

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// CheckExamples fails if an example has an unknown command, an unknown flag or the wrong number of arguments. It runs
// no command, but changes the flag values of the tree.
func CheckExamples(t *testing.T, root *cobra.Command) {
	t.Helper()
	for _, cmd := range visible(root) {
		for line := range strings.SplitSeq(cmd.Example, "\n") {
			if err := parseExample(root, line); err != nil {
				t.Errorf("%s: example %q: %v", cmd.CommandPath(), line, err)
			}
		}
	}
}

// parseExample validates the part of a shell command line that invokes root, if there is one.
func parseExample(root *cobra.Command, line string) error {
	words := regexp.MustCompile(`(?:"[^"]*"|'[^']*'|\S)+`).FindAllString(line, -1)
	start := slices.Index(words, root.Name())
	if start < 0 {
		return nil
	}
	words = words[start+1:]
	if end := slices.IndexFunc(words, func(w string) bool { return w == "<" || w == ">" || w == "|" }); end >= 0 {
		words = words[:end]
	}
	cmd, args, err := root.Find(words)
	if err != nil || cmd.DisableFlagParsing {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	if cmd.HasAvailableSubCommands() {
		return cobra.NoArgs(cmd, cmd.Flags().Args())
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}
