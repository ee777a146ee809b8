package document

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"incusd/internal/shared/yamltext"
)

// explain turns a syntax error into one with the exact line and a fix. The YAML library reports the line where the
// enclosing object starts; the error lies between that line and the last one read.
func explain(text string, err *yamltext.SyntaxError) error {
	message := err.Error()
	first := 1
	if number, rest, ok := strings.Cut(strings.TrimPrefix(message, "line "), ": "); ok {
		if n, err := strconv.Atoi(number); err == nil {
			first, message = n, rest
		}
	}
	lines := withoutBlocks(strings.Split(text, "\n"))
	last := min(lineAt(text, max(0, err.Offset()-1)), len(lines))
	for last > first && isBlank(lines[last-1]) {
		last--
	}
	line, cause := findErrorLine(lines[:last], first, message)
	if cause == "" {
		return fmt.Errorf("line %d does not fit the lines above it (%s): check its indentation", last, message)
	}
	return fmt.Errorf("line %d %.*s", line, maxMessage, cause)
}

// findErrorLine finds the line that causes an error at the end of lines, and describes the problem.
func findErrorLine(lines []string, first int, message string) (int, string) {
	for i, line := range lines {
		if cause := foreignTextHint(line); cause != "" {
			return i + 1, cause
		}
	}
	for i := len(lines); i >= first; i-- {
		if cause := diagnose(lines[i-1], message); cause != "" {
			return i, cause
		}
	}
	// A line without a colon continues on the next one, where the library detects the error.
	for i, seen := len(lines), 0; i >= 1 && seen < 2; i-- {
		if isBlank(lines[i-1]) {
			continue
		}
		seen++
		if cause := truncationHint(lines[i-1]); cause != "" {
			return i, cause
		}
	}
	return 0, ""
}

// blockStart matches a line that starts a block scalar.
var blockStart = regexp.MustCompile(`[:-]\s+[|>][-+0-9]*\s*(#.*)?$`)

// withoutBlocks blanks the lines of block scalars, which may contain anything.
func withoutBlocks(lines []string) []string {
	const none, next = -1, 0
	block := none // indentation of the block; next: that of the next line
	for i, line := range lines {
		if block != none && strings.TrimSpace(line) == "" {
			continue
		}
		indent := len(indentOf(line))
		if block == next {
			block = max(indent, 1)
		}
		switch {
		case block != none && indent >= block:
			lines[i] = ""
		case blockStart.MatchString(line):
			block = next
		default:
			block = none
		}
	}
	return lines
}

func indentOf(line string) string { return line[:len(line)-len(strings.TrimLeft(line, " \t"))] }

func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// pair matches a line with a key and a value.
var pair = regexp.MustCompile(`^[ -]*([^\s:#'"\[{][^:]*):(\s+(.*))?$`)

// alias matches a value that is a YAML alias, unlike a cron expression.
var alias = regexp.MustCompile(`^\*[\w-]+\s*([,\]}#].*)?$`)

// These match line prefixes with a missing space or a typographic dash.
var (
	noSpace     = regexp.MustCompile(`^(?: *([A-Za-z_][\w./-]*:)|[ -]*([a-z_]+:))(?:[^\s:/]|/[^/]|/$)`) // a list item may be HOST:PORT
	joinedEntry = regexp.MustCompile(`^ *-[a-z_]+:`)
	bullet      = regexp.MustCompile(`^ *([–—−•·*]) *[a-z_]+:`)
)

// truncationHint explains why a line is not a complete key and value, and so appears to continue on the next line.
func truncationHint(line string) string {
	text := strings.TrimSpace(strings.TrimLeft(line, " -"))
	if found := bullet.FindStringSubmatch(line); found != nil {
		return fmt.Sprintf(`begins with %s, which does not start a list item: write "- "`, found[1])
	}
	if joinedEntry.MatchString(line) {
		return `has no space after "-"`
	}
	if found := noSpace.FindStringSubmatch(line); found != nil {
		return fmt.Sprintf("has no space after %q", found[1]+found[2])
	}
	if text == "" || strings.ContainsAny(text, ":{}[]\"',") {
		return ""
	}
	return fmt.Sprintf("has no colon after %q", printable(text))
}

// hereDocument matches a shell command that starts a here-document.
var hereDocument = regexp.MustCompile(`<<-?\s*['"]?\w+['"]?\s*$`)

// foreignTextHint explains a line that is not YAML at all.
func foreignTextHint(line string) string {
	switch {
	case isBlank(line):
		return ""
	case hereDocument.MatchString(line):
		return "is a command, and not a part of the file: delete it, and the line that ends its input"
	case strings.HasPrefix(strings.TrimSpace(line), "//"):
		return "begins with //: a comment begins with #"
	case isFence(line):
		return "belongs to the web page from which the text was copied: delete it"
	}
	return ""
}

// diagnose describes the problem in a single line, or returns "" if that needs more context. message is the YAML
// library's error.
func diagnose(line, message string) string {
	if strings.Contains(indentOf(line), "\t") && (strings.Contains(message, "tab character") || strings.Contains(message, "cannot start any token")) {
		return "is indented with a tab: YAML requires spaces"
	}
	found := pair.FindStringSubmatch(line)
	if found == nil || found[3] == "" || parses("a: "+found[3]) {
		return ""
	}
	key, value := found[1], strings.TrimSpace(found[3])
	switch first := value[0]; {
	case alias.MatchString(value) && !strings.Contains(message, "unknown anchor"):
		return ""
	case first == '"' && strings.Contains(value, `\`):
		return fmt.Sprintf(`has a \ between the quotes of %q: write \\, or use single quotes`, key)
	case (first == '"' || first == '\'') && strings.Count(value, string(first)) == 1:
		return fmt.Sprintf("has an unclosed quote after %q", key+":")
	case first == '"' || first == '\'':
		return fmt.Sprintf("has text after the closing quote of %q: quote the whole value", key)
	case first == '[' && !strings.Contains(value, "]"), first == '{' && !strings.Contains(value, "}"):
		return fmt.Sprintf("has an unclosed %c after %q", first, key+":")
	case strings.ContainsRune("[{]}@`%*&!|>,?-", rune(first)):
		return fmt.Sprintf("has %s: quote a value that begins with %c", printable(redact(key, value)), first)
	case strings.Contains(value, ": ") || strings.HasSuffix(value, ":"):
		return fmt.Sprintf("has a second colon after %q: quote the value", key+":")
	}
	return ""
}

func parses(text string) bool {
	_, err := yamltext.Parse([]byte(text))
	return err == nil
}
