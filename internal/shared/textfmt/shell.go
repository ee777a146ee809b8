package textfmt

import "strings"

// ShellQuote returns a text in single quotes, as one word of a POSIX shell.
func ShellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// ShellWords joins the arguments of a command, and quotes those that a POSIX shell would split or expand. The key
// oci.entrypoint stores its text.
func ShellWords(words ...string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+=.,:/@%"
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = word
		if word == "" || strings.Trim(word, plain) != "" {
			quoted[i] = ShellQuote(word)
		}
	}
	return strings.Join(quoted, " ")
}
