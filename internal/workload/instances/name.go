package instances

import (
	"math/rand/v2"

	"incusd/api"
	"incusd/internal/state"
)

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

// RandomName returns a name that is free in the project.
func RandomName(view *state.View, project string) string {
	for digits := ""; ; digits += string(rune('0' + rand.IntN(10))) {
		name := adjectives[rand.IntN(len(adjectives))] + "-" + animals[rand.IntN(len(animals))] + digits
		if _, taken := view.InstanceNamed(project, name); !taken {
			return name
		}
	}
}

// commandTarget returns the arguments by which a command in a hint names an instance. Without the project, the command
// could act on a namesake.
func commandTarget(i *state.Instance) string {
	return i.Name + api.ProjectFlag(i.Project)
}
