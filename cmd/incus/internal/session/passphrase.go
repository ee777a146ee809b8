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

// Normalize is a passphrase without what people add or lose when they copy one: capitals, quotes, more or other spaces.
func Normalize(passphrase string) string {
	quotes := func(r rune) rune {
		if strings.ContainsRune("\"'“”„‘’«»", r) {
			return ' '
		}
		return r
	}
	return strings.Join(strings.Fields(strings.ToLower(strings.Map(quotes, passphrase))), " ")
}

// UnknownWords lists the words of a passphrase that are in no passphrase of NewPassphrase.
func UnknownWords(passphrase string) []string {
	known := map[string]bool{}
	for _, word := range wordList() {
		known[word] = true
	}
	return slices.DeleteFunc(strings.Fields(Normalize(passphrase)), func(word string) bool { return known[word] })
}

// wordList are all words of the list. Their numbers have five digits from 1 to 6.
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
