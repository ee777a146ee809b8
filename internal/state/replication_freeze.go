package state

import "slices"

// WarnFreeze is the type of the warning about rounds that freeze a container for long. The owner raises and resolves it, from
// command version 4 on, because an older leader would resolve it at once.
const WarnFreeze = "Replication freezes an instance"

// FreezeProblems returns the problems of the open WarnFreeze warnings whose member still sends the rounds of their instance.
func (v *View) FreezeProblems() []Problem {
	return slices.DeleteFunc(v.OpenWarnings(WarnFreeze), func(p Problem) bool {
		r, ok := v.Replication(p.Entity)
		return !ok || r.Owner != p.Member
	})
}
