package root

import "strings"

// UnsupportedCommands returns the names of the unsupported commands, by the path of their parent command.
func UnsupportedCommands() map[string][]string {
	names := map[string][]string{}
	for _, c := range absentCommands {
		names[c.under] = append(names[c.under], strings.Fields(c.names)...)
	}
	return names
}
