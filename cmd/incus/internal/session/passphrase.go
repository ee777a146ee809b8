package session

import (
	"slices"
	"strings"

	"github.com/sethvargo/go-diceware/diceware"
)

// passphraseWords is the length of a passphrase. The list has 7,776 words, so that there are 3.6 * 10^15 passphrases.
const passphraseWords = 4

// NewPassphrase chooses words from the long list of the Electronic Frontier Foundation.
func NewPassphrase() (string, error) {
	list, err := diceware.Generate(passphraseWords)
	return strings.Join(list, " "), err
}

// Normalize removes the differences that copying introduces into a passphrase: case, quotes and spacing.
func Normalize(passphrase string) string {
	quotes := func(r rune) rune {
		if strings.ContainsRune("\"'“”„‘’«»", r) {
			return ' '
		}
		return r
	}
	return strings.Join(strings.Fields(strings.ToLower(strings.Map(quotes, passphrase))), " ")
}

// UnknownWords returns the words of a passphrase that NewPassphrase never generates.
func UnknownWords(passphrase string) []string {
	known := wordList()
	return slices.DeleteFunc(strings.Fields(Normalize(passphrase)), func(word string) bool { return slices.Contains(known, word) })
}

// wordList returns all words of the list, which is indexed by five dice rolls.
func wordList() []string {
	var out []string
	numbers := []int{0}
	for range 5 {
		var longer []int
		for _, n := range numbers {
			for digit := 1; digit <= 6; digit++ {
				longer = append(longer, 10*n+digit)
			}
		}
		numbers = longer
	}
	for _, n := range numbers {
		out = append(out, diceware.WordListEffLarge().WordAt(n))
	}
	return out
}
