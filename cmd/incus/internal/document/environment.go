package document

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

var (
	// assignment matches a line up to its value, and captures the name.
	assignment = regexp.MustCompile(`^(?:export[ \t]+)?([^\pZ\pC"'=]+)[ \t]*=`)
	// quotedValue matches a value in quotes, which may have several lines.
	quotedValue = regexp.MustCompile(`^(?s:'[^']*'|"(?:[^"\\]|\\.)*")`)
	// trailingComment matches the comment after a value without quotes.
	trailingComment = regexp.MustCompile(`[ \t]#.*`)
	escapes         = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t", `\"`, `"`, `\$`, `$`, `\\`, `\`)
)

// Environment parses a .env file. It expands no variables, and the last assignment of a name counts. Its errors have the line's
// number but not its text, which may be a secret.
func Environment(data []byte) (map[string]string, error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	variables := map[string]string{}
	for rest := text; ; {
		rest = strings.TrimLeftFunc(rest, isSpace)
		if rest == "" {
			return variables, nil
		}
		if rest[0] == '#' {
			_, rest, _ = strings.Cut(rest, "\n")
			continue
		}
		offset := len(text) - len(rest)
		match := assignment.FindStringSubmatch(rest)
		if match == nil {
			return nil, fmt.Errorf("line %d is neither NAME=VALUE nor a comment", lineAt(text, offset))
		}
		if variables[match[1]], rest, err = cutValue(rest[len(match[0]):]); err != nil {
			return nil, fmt.Errorf("line %d: %w", lineAt(text, offset), err)
		}
	}
}

// cutValue parses the value at the beginning of text, and returns the lines that follow it.
func cutValue(text string) (value, rest string, err error) {
	trimmed := strings.TrimLeft(text, " \t")
	if !strings.HasPrefix(trimmed, `"`) && !strings.HasPrefix(trimmed, "'") {
		value, rest, _ = strings.Cut(text, "\n")
		value = strings.TrimFunc(trailingComment.ReplaceAllString(value, ""), isSpace)
		if inQuotes(value) {
			return "", "", errors.New("the value is in typographic quotes; use straight ones")
		}
		return value, rest, nil
	}
	quoted := quotedValue.FindString(trimmed)
	if quoted == "" {
		return "", "", errors.New("the value lacks its closing quote")
	}
	after, rest, _ := strings.Cut(trimmed[len(quoted):], "\n")
	after = strings.TrimLeftFunc(after, isSpace)
	if after != "" && after[0] != '#' {
		return "", "", errors.New("text follows the value's closing quote")
	}
	value = quoted[1 : len(quoted)-1]
	if quoted[0] == '"' {
		value = escapes.Replace(value)
	}
	return value, rest, nil
}

func isSpace(r rune) bool { return r == ' ' || r == '\t' || r == '\n' || isUnicodeSpace(r) }
