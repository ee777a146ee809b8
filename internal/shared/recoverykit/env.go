package recoverykit

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"incusd/internal/shared/textfile"
)

var assignment = regexp.MustCompile(`^(?:export\s+)?([A-Z_][A-Z0-9_]*)\s*=(.*)$`)

// parseEnv returns the variables of an env file that have a value. Its errors quote nothing, because any text may be a secret.
func parseEnv(data []byte) (map[string]string, error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	variables := map[string]string{}
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	for n, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		match := assignment.FindStringSubmatch(line)
		if match == nil {
			return nil, fmt.Errorf("line %d: expected NAME=VALUE, with a name in capital letters", n+1)
		}
		name := match[1]
		value, err := unquote(match[2])
		switch {
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		case !isText(value):
			return nil, fmt.Errorf("line %d: the value has a control character", n+1)
		case variables[name] != "" && variables[name] != value:
			return nil, fmt.Errorf("line %d: an earlier line gives the variable another value", n+1)
		case value != "":
			variables[name] = value
		}
	}
	return variables, nil
}

func isText(value string) bool {
	return utf8.ValidString(value) && !strings.ContainsFunc(value, unicode.IsControl)
}

// errAmbiguous refuses what a shell would expand, and other readers of env files would not.
var errAmbiguous = errors.New("a value with $, ` or \\ has to be in single quotes")

// unquote returns the value in the text after "=", without its quotes and its comment.
func unquote(text string) (string, error) {
	var value []byte
	var quote byte
	spaces := "" // unquoted spaces belong to the value only if they are inside it
	for n := 0; n < len(text); n++ {
		c := text[n]
		switch {
		case quote != 0 && c == quote:
			quote = 0
		case quote == '\'':
			value = append(value, c)
		case c == '\\' && n+1 < len(text) && (quote == 0 && text[n+1] == '\'' || quote != 0 && strings.Contains("\"$`\\", text[n+1:n+2])):
			n++
			value = append(append(value, spaces...), text[n])
			spaces = ""
		case c == '$', c == '`', c == '\\':
			return "", errAmbiguous
		case quote != 0:
			value = append(value, c)
		case c == ' ', c == '\t':
			if len(value) > 0 {
				spaces += string(c)
			}
		case c == '#' && n > 0 && (text[n-1] == ' ' || text[n-1] == '\t'):
			return string(value), nil
		case c == '\'', c == '"':
			quote = c
			value = append(value, spaces...)
			spaces = ""
		default:
			value = append(append(value, spaces...), c)
			spaces = ""
		}
	}
	if quote != 0 {
		return "", errors.New("a quote is not closed")
	}
	return string(value), nil
}
