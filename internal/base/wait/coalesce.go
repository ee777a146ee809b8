package wait

import "time"

// slot is the distance between the instants at which coalesced delays end. It divides a second.
const slot = 100 * time.Millisecond

// Coalesce returns the end of a delay that begins at start, moved earlier so that the periodic work of this process shares
// its wake-ups. Waking a thread costs more than most of that work.
//
// A delay under 100 ms is not changed, and one over a second loses less than 100 ms. A delay between those ends at a tick of a
// clock that all equal delays share. It may therefore end at once, so it is no backoff.
func Coalesce(start time.Time, delay time.Duration) time.Time {
	end := start.Add(delay)
	if delay < slot {
		return end
	}
	period := slot
	if delay <= time.Second {
		period = delay.Truncate(slot)
	}
	excess := time.Duration(end.UnixNano()) % period
	return end.Add(-excess) // Truncate would drop the monotonic clock reading
}

// Coalesced is time.After for a delay that Coalesce shortens.
func Coalesced(delay time.Duration) <-chan time.Time {
	return time.After(time.Until(Coalesce(time.Now(), delay)))
}
