package document

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"incusd/internal/shared/textfile"
)

// Text decodes a file as textfile.Decode does, and converts its line endings to \n. It rejects control characters.
func Text(data []byte) (string, error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return "", err
	}
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	if at := strings.IndexFunc(text, isControl); at >= 0 {
		r, _ := utf8.DecodeRuneInString(text[at:])
		return "", fmt.Errorf("line %d has the control character %U: delete it", lineAt(text, at), r)
	}
	return text, nil
}

// withoutFence blanks the Markdown code fences around pasted text, so that the other lines keep their numbers. An unpaired fence
// stays, and is a syntax error.
func withoutFence(text string) string {
	const fence = "```"
	opening, rest, _ := strings.Cut(strings.TrimSpace(text), "\n")
	body, isClosed := strings.CutSuffix(rest, fence)
	if !strings.HasPrefix(opening, fence) || !isClosed || !strings.HasSuffix("\n"+strings.TrimRight(body, " \t"), "\n") {
		return text
	}
	return strings.Repeat("\n", lineAt(text, strings.Index(text, fence))) + strings.TrimRight(body, " \t")
}

// printable truncates a line for an error message and drops non-printable characters.
func printable(line string) string {
	line = strings.Map(func(r rune) rune {
		if isControl(r) {
			return -1
		}
		return r
	}, line)
	if runes := []rune(line); len(runes) > 60 {
		return string(runes[:60]) + "…"
	}
	return line
}

// redact hides secret values, because errors end up in logs.
func redact(key, value string) string {
	for _, part := range []string{"pass", "token", "secret"} {
		if strings.Contains(strings.ToLower(key), part) {
			return "…"
		}
	}
	return value
}

func isControl(r rune) bool {
	return r < ' ' && r != '\n' && r != '\t' || r >= 0x7F && r < 0xA0 && r != '\u0085'
}

// isUnicodeSpace reports whether r is a space of web pages and word processors, which YAML treats as a letter.
func isUnicodeSpace(r rune) bool {
	return r != '\u0085' && r > unicode.MaxASCII && unicode.IsSpace(r) || r == '\u200B' || r == '\uFEFF'
}

// isQuote reports whether r is a typographic quote, which YAML treats as a letter.
func isQuote(r rune) bool { return strings.ContainsRune("“”„‟‘’‚‛«»", r) }

// inQuotes reports whether value is enclosed in typographic quotes.
func inQuotes(value string) bool {
	runes := []rune(value)
	return len(runes) > 1 && isQuote(runes[0]) && isQuote(runes[len(runes)-1])
}

// lineAt returns the number of the line that has the byte at that offset.
func lineAt(text string, offset int) int { return strings.Count(text[:offset], "\n") + 1 }
