package document

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

// withoutFence blanks the Markdown code fences around pasted text. An unpaired fence stays and is rejected later.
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

// repair fixes unambiguous input that YAML rejects or misreads. It is applied only if parsing fails without it.
func repair(text string) string { return withPlainSpaces(withoutSurrogates(text)) }

// surrogates matches a JSON surrogate pair, which YAML does not support.
var surrogates = regexp.MustCompile(`(?i)\\u(d[89ab][0-9a-f]{2})\\u(d[c-f][0-9a-f]{2})`)

func withoutSurrogates(text string) string {
	return surrogates.ReplaceAllStringFunc(text, func(pair string) string {
		high, _ := strconv.ParseUint(pair[2:6], 16, 16) // the pattern guarantees hexadecimal digits
		low, _ := strconv.ParseUint(pair[8:12], 16, 16)
		return string(utf16.DecodeRune(rune(high), rune(low)))
	})
}

// structuralSpace matches the places where YAML needs a space: before a key, and between key and value.
var structuralSpace = regexp.MustCompile(`(?m)^[ \-` + unicodeSpaces + `]*(?:[^:\n]*:[` + unicodeSpaces + `]+)?`)

// unicodeSpaces are the space characters of web pages and word processors. YAML treats them as letters.
const unicodeSpaces = `\x{A0}\x{2000}-\x{200B}\x{202F}\x{205F}\x{3000}\x{FEFF}`

// withPlainSpaces replaces Unicode spaces where YAML needs a space, and removes zero-width ones.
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

// isQuote reports whether r is a typographic quote, which YAML treats as a letter.
func isQuote(r rune) bool { return strings.ContainsRune("“”„‟‘’‚‛«»", r) }

// inQuotes reports whether value is enclosed in typographic quotes.
func inQuotes(value string) bool {
	runes := []rune(value)
	return len(runes) > 1 && isQuote(runes[0]) && isQuote(runes[len(runes)-1])
}
