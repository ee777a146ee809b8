package wait

import "time"

// slot is the distance between the instants at which coalesced delays end.
const slot = 100 * time.Millisecond

// origin is one of those instants. It differs between processes, so that the members of a cluster do not act in step.
var origin = time.Now()

// Coalesce returns the end of a delay that begins at start, moved earlier by less than 100 ms so that the periodic work of
// this process shares its wake-ups. Waking a thread costs more than most of that work. A shorter delay is not changed.
func Coalesce(start time.Time, delay time.Duration) time.Time {
	end := start.Add(delay)
	if delay < slot {
		return end
	}
	excess := (end.Sub(origin)%slot + slot) % slot
	return end.Add(-excess)
}

// Coalesced is time.After for a delay that Coalesce shortens.
func Coalesced(delay time.Duration) <-chan time.Time {
	return time.After(time.Until(Coalesce(time.Now(), delay)))
}
