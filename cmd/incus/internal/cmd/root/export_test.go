package root

import "strings"

// UnsupportedCommands returns the names of the unsupported commands, by the path of their parent command.
func UnsupportedCommands() map[string][]string {
	names := map[string][]string{}
	for _, c := range unsupportedCommands {
		names[c.parent] = append(names[c.parent], strings.Fields(c.names)...)
	}
	return names
}
