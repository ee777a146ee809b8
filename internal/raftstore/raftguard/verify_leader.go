package raftguard

import (
	"slices"
)

// Confirmers returns the members that a leader must ask for their term to prove its leadership, and how many of them must agree.
// Only answers to questions that were sent after the proof was demanded count.
func Confirmers(leader string, voters []string) (others []string, need int) {
	others = slices.DeleteFunc(slices.Clone(voters), func(id string) bool { return id == leader })
	return others, len(voters) / 2 // besides the leader, which has a vote
}
