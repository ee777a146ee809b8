// Package spelling finds the word that a user may have meant, for the hints of the client and the daemon.
package spelling

import (
	"strings"
	"unicode"

	"github.com/hbollon/go-edlib"
)

// maxWord bounds the cost of a word from a request, in bytes.
const maxWord = 200

// Nearest returns the known word closest to a misspelled one, or "". It ignores case, dots, dashes and underscores.
func Nearest(word string, known []string) string {
	if len(word) > maxWord {
		return ""
	}
	best, least := "", len([]rune(word))/3+1
	for _, candidate := range known {
		if d := edlib.OSADamerauLevenshteinDistance(normalizeKey(word), normalizeKey(candidate)); d < least || d == 0 {
			best, least = candidate, d
		}
	}
	return best
}

func normalizeKey(word string) string {
	const fullWidth, ascii = '！', '!' // East Asian input methods produce full-width letters
	return strings.ToLower(strings.Map(func(r rune) rune {
		switch {
		case strings.ContainsRune(".-_ ", r) || unicode.Is(unicode.Quotation_Mark, r):
			return -1
		case fullWidth <= r && r <= '～':
			return r - fullWidth + ascii
		}
		return r
	}, word))
}
