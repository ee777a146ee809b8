package findings

import (
	"fmt"
	"strings"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
)

func names(members []Member) []string {
	return collect.Map(members, func(m Member) string { return m.Name })
}

// list joins names for a sentence: "a, b and c".
func list(names []string) string {
	switch n := len(names); n {
	case 0:
		return "none"
	case 1:
		return names[0]
	default:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
}

// verb returns one if subject has one element, and many otherwise.
func verb[T any](subject []T, one, many string) string {
	if len(subject) == 1 {
		return one
	}
	return many
}

// since says when something began, as a date and as a duration. The date helps to compare logs.
func (d *diagnosis) since(t time.Time) string {
	return fmt.Sprintf("since %s (%s ago)", formatTime(t), textfmt.RoughDuration(d.Now.Sub(t)))
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

func milliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
