package wait

import "time"

// slot is the distance between the instants at which coalesced delays end. It divides a second.
const slot = 100 * time.Millisecond

// Coalesce returns the end of a delay that begins at start, moved earlier by less than 100 ms so that the periodic work of
// this process shares its wake-ups. Waking a thread costs more than most of that work. A shorter delay is not changed.
func Coalesce(start time.Time, delay time.Duration) time.Time {
	end := start.Add(delay)
	if delay < slot {
		return end
	}
	excess := time.Duration(end.Nanosecond()) % slot
	return end.Add(-excess) // Truncate would drop the monotonic clock reading
}

// Coalesced is time.After for a delay that Coalesce shortens.
func Coalesced(delay time.Duration) <-chan time.Time {
	return time.After(time.Until(Coalesce(time.Now(), delay)))
}
