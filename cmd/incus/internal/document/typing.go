package document

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// withoutFence empties the lines ``` around a text that was copied from a web page or a README. A line that has no
// partner stays, and is refused later.
func withoutFence(text string) string {
	lines := strings.Split(text, "\n")
	first, last := -1, -1
	for i, line := range lines {
		if strings.TrimSpace(line) == "" {
			continue
		}
		if first < 0 {
			first = i
		}
		last = i
	}
	if first == last || !isFence(lines[first]) || strings.TrimSpace(lines[last]) != "```" {
		return text
	}
	lines[first], lines[last] = "", ""
	return strings.Join(lines, "\n")
}

func isFence(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "```") }

// repair changes what YAML refuses or takes for something else, but what can have only one meaning. It is tried on
// texts that cannot be read without it.
func repair(text string) string { return withPlainSpaces(withoutSurrogates(text)) }

// surrogates are a character in JSON that needs two escapes there. YAML does not know them.
var surrogates = regexp.MustCompile(`(?i)\\u(d[89ab][0-9a-f]{2})\\u(d[c-f][0-9a-f]{2})`)

func withoutSurrogates(text string) string {
	return surrogates.ReplaceAllStringFunc(text, func(pair string) string {
		high, _ := strconv.ParseUint(pair[2:6], 16, 16) // the expression has hexadecimal digits there
		low, _ := strconv.ParseUint(pair[8:12], 16, 16)
		return string(utf16.DecodeRune(rune(high), rune(low)))
	})
}

// structuralSpace is where YAML needs a space: in front of a key, and between a key and its value.
var structuralSpace = regexp.MustCompile(`(?m)^[ \-` + unicodeSpaces + `]*(?:[^:\n]*:[` + unicodeSpaces + `]+)?`)

// unicodeSpaces are what web pages and word processors have in place of a space, or beside one. YAML takes them for letters.
const unicodeSpaces = `\x{A0}\x{2000}-\x{200B}\x{202F}\x{205F}\x{3000}\x{FEFF}`

// withPlainSpaces replaces odd spaces where YAML needs one, and removes those without a width.
func withPlainSpaces(text string) string {
	return structuralSpace.ReplaceAllStringFunc(text, func(found string) string {
		return strings.Map(func(r rune) rune {
			switch {
			case r == '\u200B' || r == '\uFEFF':
				return -1
			case isUnicodeSpace(r):
				return ' '
			}
			return r
		}, found)
	})
}

func isUnicodeSpace(r rune) bool {
	return r != '\u0085' && r > 0x7F && unicode.IsSpace(r) || r == '\u200B' || r == '\uFEFF'
}

// isQuote reports whether r is a quotation mark of word processors. YAML takes it for a letter.
func isQuote(r rune) bool { return strings.ContainsRune("“”„‟‘’‚‛«»", r) }

// inQuotes reports whether a value stands between such quotation marks.
func inQuotes(value string) bool {
	runes := []rune(value)
	return len(runes) > 1 && isQuote(runes[0]) && isQuote(runes[len(runes)-1])
}
