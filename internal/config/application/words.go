package application

import (
	"errors"
	"strings"
)

// SplitWords splits text at blanks, and removes the quotes and backslashes of a POSIX shell. It expands nothing.
func SplitWords(text string) ([]string, error) {
	var words []string
	var word []byte
	var quote byte // the open quote, or 0
	inWord := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == 0:
			return nil, errors.New("it has a NUL character")
		case c == quote:
			quote = 0
		case c == '\\' && quote != '\'':
			i++
			if i == len(text) || text[i] == 0 {
				return nil, errors.New("it has a backslash that escapes nothing")
			}
			if quote == '"' && !strings.ContainsRune("$`\"\\\n", rune(text[i])) {
				word = append(word, c)
			}
			if text[i] != '\n' {
				word, inWord = append(word, text[i]), true
			}
		case quote != 0:
			word = append(word, c)
		case c == '\'' || c == '"':
			quote, inWord = c, true
		case c != ' ' && c != '\t' && c != '\n':
			word, inWord = append(word, c), true
		case inWord:
			words = append(words, string(word))
			word, inWord = nil, false
		}
	}
	if quote != 0 {
		return nil, errors.New("it has an unterminated quote")
	}
	if inWord {
		words = append(words, string(word))
	}
	return words, nil
}
