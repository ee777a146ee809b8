package entities

import (
	"testing"
	"time"

	"incusd/internal/host/storage"
)

func TestPoolFailsAfterTwoErrorsAndRecoversEverMoreSlowly(t *testing.T) {
	conditions := map[byte]storage.Condition{
		'h': storage.Healthy, 'f': storage.Full, 'e': storage.Exhausted, 's': storage.Slow, 'm': storage.Missing,
		'i': storage.Inconclusive, 'X': storage.Failed,
	}
	// Each letter is a probe. In want, F stands for a failed pool.
	for _, c := range []struct{ name, probes, want string }{
		{"single errors", "XhXfXh", "......"},
		{"no verdict", "ffeessmmii", ".........."},
		{"slow errors", "sXssXs", "....FF"},
		{"recovery", "XXhhhh", ".FFF.."},
		{"recovery while full", "XXfff", ".FFF."},
		{"no recovery without a write", "XXeeesssmmmiii", ".FFFFFFFFFFFFF"},
		{"interrupted recovery", "XXhhXhhh", ".FFFFFF."},
		{"relapse", "XXhhhXXhhhhh", ".FFF..FFFFF."},
	} {
		var h probeHistory
		now, got := time.Unix(1e9, 0), ""
		for _, letter := range []byte(c.probes) {
			now = now.Add(probeInterval)
			h.add("local", storage.Health{Condition: conditions[letter]}, now)
			got += map[bool]string{true: "F", false: "."}[h.failure != nil]
		}
		if got != c.want {
			t.Errorf("%s: %s gives %s, want %s", c.name, c.probes, got, c.want)
		}
	}
}
