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

// SuggestedCommands returns the command lines of all equivalents.
func SuggestedCommands() (lines []string) {
	for _, e := range equivalents {
		lines = append(lines, strings.Split(e.commands, " or ")...)
	}
	return lines
}
