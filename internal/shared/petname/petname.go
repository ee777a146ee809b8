// Package petname generates the names of instances, such as "brave-otter".
package petname

import "math/rand/v2"

// The words of generated names.
var (
	adjectives = []string{
		"able", "brave", "bright", "calm", "clever", "cosy", "eager", "fair", "fast", "fine", "fond", "fresh", "gentle", "glad", "golden", "grand",
		"happy", "kind", "lively", "lucky", "merry", "mild", "neat", "nimble", "noble", "proud", "quick", "quiet", "ready", "royal", "sharp", "shiny",
		"smart", "steady", "sunny", "swift", "tidy", "warm", "wise", "witty",
	}
	animals = []string{
		"badger", "bear", "beetle", "bison", "crane", "crow", "deer", "dolphin", "eagle", "falcon", "finch", "fox", "gecko", "goose", "hare", "hawk",
		"heron", "horse", "ibis", "jackal", "koala", "lark", "lion", "lynx", "marten", "mole", "moose", "newt", "otter", "owl", "panda", "pike",
		"quail", "raven", "robin", "seal", "stork", "swan", "tiger", "wolf",
	}
)

// Generate returns a random name that is not taken.
func Generate(isTaken func(name string) bool) string {
	for digits := ""; ; digits += string(rune('0' + rand.IntN(10))) {
		name := adjectives[rand.IntN(len(adjectives))] + "-" + animals[rand.IntN(len(animals))] + digits
		if !isTaken(name) {
			return name
		}
	}
}
