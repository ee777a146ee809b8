package lease

// A Holder is the state of a member that has, or has had, the replica of an instance.
type Holder struct {
	Member string
	// Claim is the sequence number that the Row has if the member's latest claim is accepted. It must be on disk before the
	// result of Step is proposed, and stay there for as long as the instance exists.
	Claim uint64

	waiting bool
	until   Time
}

// Promise reports whether an owner may renew. seq is that of its Renewal. An owner only sends the number of a Row that is
// its own and has no claim, so a number at or after the latest claim proves that this claim has failed or was cancelled.
func (h *Holder) Promise(seq uint64) bool { return seq >= h.Claim }

// Step returns the next command to propose, if any. The Row may be stale. wanted says that the owner seems to have failed,
// and that the replica may replace it; a mistake in it costs availability, but not safety.
func (h *Holder) Step(r Row, wanted bool, now Time) (Command, bool) {
	own := r.Claimed && r.Seq == h.Claim
	switch {
	case r.Holder != h.Member || !r.Armed || r.Seq+1 < h.Claim:
		return Command{}, false
	case r.Claimed && !own, !wanted && (own || r.Seq < h.Claim):
		// Promises resume when the owner has seen the next Row.
		return Command{Verb: Cancel, Seq: r.Seq}, true
	case !wanted:
		return Command{}, false
	case !own:
		if h.Claim != r.Seq+1 {
			h.Claim, h.waiting, h.until = r.Seq+1, false, 0
		}
		return Command{Verb: Claim, Seq: r.Seq}, true
	case !h.waiting:
		h.waiting, h.until = true, now+r.Timeout.Wait()
	}
	return Command{Verb: TakeOver, Seq: r.Seq}, now >= h.until
}
