package instances

import (
	"math/rand/v2"

	"incusd/internal/raftstore"
)

// The words of names for instances that were given none.
var (
	qualities = []string{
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

// NewName returns a name that is free in the project.
func NewName(view *raftstore.View, project string) string {
	for digits := ""; ; digits += string(rune('0' + rand.IntN(10))) {
		name := qualities[rand.IntN(len(qualities))] + "-" + animals[rand.IntN(len(animals))] + digits
		if _, taken := view.InstanceNamed(project, name); !taken {
			return name
		}
	}
}
