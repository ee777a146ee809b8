package findings

import (
	"fmt"
	"strings"
	"time"

	"incusd/internal/base/collect"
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

// count returns a text such as "1 voter" or "3 voters".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// since says when something began, as a date and as a duration. The date helps to compare logs.
func (d *diagnosis) since(t time.Time) string {
	return fmt.Sprintf("since %s (%s ago)", formatTime(t), formatDuration(d.Now.Sub(t)))
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

// formatDuration returns a duration as text with two units at most.
func formatDuration(t time.Duration) string {
	t = max(t, 0)
	switch {
	case t < 10*time.Second:
		return t.Round(100 * time.Millisecond).String()
	case t < time.Minute:
		return t.Round(time.Second).String()
	case t < time.Hour:
		return strings.TrimSuffix(t.Round(time.Minute).String(), "0s")
	case t < 48*time.Hour:
		return strings.TrimSuffix(t.Round(time.Hour).String(), "0m0s")
	}
	return count(int(t.Hours()/24), "day")
}

func milliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
