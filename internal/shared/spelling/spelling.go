// Package spelling finds the word that a user may have meant, for the hints of the client and the daemon.
package spelling

import (
	"strings"
	"unicode"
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
		if d := distance(normalizeKey(word), normalizeKey(candidate)); d < least || d == 0 {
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

// distance returns the edit distance between a and b, counting insertions, deletions, substitutions and transpositions.
func distance(a, b string) int {
	from, to := []rune(a), []rune(b)
	rows := make([][]int, len(from)+1)
	for i := range rows {
		rows[i] = make([]int, len(to)+1)
		rows[i][0] = i
	}
	for j := range to {
		rows[0][j+1] = j + 1
	}
	for i := range from {
		for j := range to {
			cost := rows[i][j]
			if from[i] != to[j] {
				cost++
			}
			cost = min(cost, rows[i][j+1]+1, rows[i+1][j]+1)
			if i > 0 && j > 0 && from[i] == to[j-1] && from[i-1] == to[j] {
				cost = min(cost, rows[i-1][j-1]+1)
			}
			rows[i+1][j+1] = cost
		}
	}
	return rows[len(from)][len(to)]
}
