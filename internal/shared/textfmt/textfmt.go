// Package textfmt formats sizes, durations, counted nouns and shell words, for the client and the daemon.
//
// Every function is pure, so the cluster state may use it. The comment of a function says if Incus or stored data fix its
// text. The package parses nothing: api.ParseSize reads sizes.
package textfmt

import (
	"fmt"
	"strings"
	"time"
)

// Count returns a number with a noun, such as "1 voter", "3 voters" or "2 repositories". It knows no other plural endings.
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, found := strings.CutSuffix(noun, "ory"); found {
		return fmt.Sprintf("%d %sories", n, stem)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Duration formats a duration exactly, without the units that are zero: "30m" and not "30m0s". time.ParseDuration reads it.
func Duration(d time.Duration) string {
	return strings.Replace(strings.Replace(d.String(), "m0s", "m", 1), "h0m", "h", 1)
}

// RoughDuration rounds a duration for a sentence: "1.5s", "42s", "5m", "30h" or "3 days". A negative one is "0s".
func RoughDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 10*time.Second:
		return Duration(max(d, 0).Round(100 * time.Millisecond))
	case d < time.Minute:
		return Duration(d.Round(time.Second))
	case d < time.Hour:
		return Duration(d.Round(time.Minute))
	case d < 2*day:
		return Duration(d.Round(time.Hour))
	}
	return Count(int(d/day), "day")
}

// Milliseconds formats a measured time: "0ms" or "250ms" below one second, and otherwise whole seconds, such as "1m5s".
func Milliseconds(n int64) string {
	if n < 1000 {
		return fmt.Sprintf("%dms", n)
	}
	return (time.Duration(n) * time.Millisecond).Round(time.Second).String()
}
