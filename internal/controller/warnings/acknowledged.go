package warnings

import (
	"regexp"

	"incusd/api"
	"incusd/internal/state"
)

// figures matches the measurements, times and IDs in a message, which change while its cause stays the same.
var figures = regexp.MustCompile(`\b[a-f]*\d[\w.:µ-]*( ?([KMGT]i?B|[mµ]?s|(second|minute|hour|day)s?)\b)?`)

// LargestUsers begins the part of a message that names the users of a pool, which change while its cause stays the same.
const LargestUsers = ". Its largest users: "

var largestUsers = regexp.MustCompile(regexp.QuoteMeta(LargestUsers) + `[^;]*`)

// Hides reports whether a warning was acknowledged for another cause than the one that its problem has now. A report that both
// resolves and raises such a warning makes it new again.
func Hides(w *state.Warning, problem state.Problem) bool {
	old := *w
	old.Message, problem.Message = largestUsers.ReplaceAllString(w.Message, ""), largestUsers.ReplaceAllString(problem.Message, "")
	return w.Status == api.WarningAcknowledged && HasOtherCause(&old, problem)
}

// HasOtherCause reports whether the messages of a warning and of its problem differ in more than their figures.
func HasOtherCause(w *state.Warning, problem state.Problem) bool {
	message := state.TruncateReason(problem.Message)
	if w.Type == state.WarnCrashed || w.Type == state.WarnUnknownData { // their figures are the cause
		return w.Message != message
	}
	return figures.ReplaceAllString(w.Message, "") != figures.ReplaceAllString(message, "")
}
