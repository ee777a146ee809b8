package cli

import (
	"fmt"
	"io"
	"strings"
)

// ReadKeyValues reads the arguments of a set command: several key=value, or in the old form several keys, each followed by
// its value as an argument of its own. The value "-" is read from stdin.
func (a *App) ReadKeyValues(args []string) (map[string]string, error) {
	pairs := JoinKeyValues(args)
	if len(pairs) < len(args) {
		a.Warnf("the “<key> <value>” syntax is deprecated; please switch to the “<key>=<value>” syntax")
	}
	values, err := ParseKeyValues(pairs)
	if err != nil {
		return nil, err
	}
	for key, value := range values {
		if value == "-" && !a.StdinIsTerminal {
			data, err := io.ReadAll(a.Stdin)
			if err != nil {
				return nil, fmt.Errorf("read value of %s: %w", key, err)
			}
			values[key] = strings.TrimSuffix(string(data), "\n")
		}
	}
	return values, nil
}

// JoinKeyValues puts a key and its value together if they are arguments of their own. Among more than two arguments such a
// value has no equals sign, because then it may be the next pair, after a key whose value was forgotten.
func JoinKeyValues(args []string) []string {
	var pairs []string
	for i := 0; i < len(args); i++ {
		pair := args[i]
		if !strings.Contains(pair, "=") && i+1 < len(args) && (len(args) == 2 || !strings.Contains(args[i+1], "=")) {
			i++
			pair += "=" + args[i]
		}
		pairs = append(pairs, pair)
	}
	return pairs
}

// ParseKeyValues reads key=value arguments. Here the value "-" does not mean stdin.
func ParseKeyValues(args []string) (map[string]string, error) {
	values := make(map[string]string, len(args))
	for _, arg := range args {
		key, value, found := strings.Cut(arg, "=")
		if !found || key == "" {
			return nil, fmt.Errorf("Invalid key=value configuration: %s", arg)
		}
		values[key] = value
	}
	return values, nil
}
