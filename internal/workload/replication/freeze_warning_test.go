package replication

import (
	"strings"
	"testing"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/state"
)

func TestFreezeWarningFollowsTheRoundsWithoutFlapping(t *testing.T) {
	rounds := map[rune]struct {
		round  storage.Round
		frozen time.Duration
	}{
		'L': {storage.Round{InPlace: true}, 2 * time.Second}, // long
		's': {storage.Round{InPlace: true}, time.Second},     // short
		'i': {storage.Round{Unchanged: true}, 0},             // idle
		'z': {storage.Round{}, 2 * time.Second},              // from snapshots
	}
	for _, c := range []struct{ rounds, want string }{ // ten minutes apart; + raises the warning, and - resolves it
		{"sizs", "...."},
		{"LLLssLsis", "+.......-"},
		{"LLLLLLLL", "+.....+."},
		{"LiiiLiiiLiiiiiii", "+..-+.........-."},
		{"LiiiLz", "+..-+-"},
	} {
		var f freezes
		var got strings.Builder
		var open *state.Warning
		now, count := time.Unix(0, 0), 0
		for _, kind := range c.rounds {
			now = now.Add(10 * time.Minute)
			verdict := f.observe("a", open, rounds[kind].round, rounds[kind].frozen, now)
			switch verdict {
			case raiseWarning:
				count++
				open = &state.Warning{Count: count, LastSeen: now}
			case resolveWarning:
				open = nil
			}
			got.WriteByte(".+-"[verdict])
		}
		if got.String() != c.want {
			t.Errorf("%s: got %s, want %s", c.rounds, &got, c.want)
		}
	}
}
