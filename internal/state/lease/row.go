package lease

// A Row is the replicated part of one instance's lease. Members are named by ID.
type Row struct {
	Seq    uint64 `json:"seq"`
	Owner  string `json:"owner"`
	Holder string `json:"holder,omitempty"`
	// Armed says that the owner obeys a deadline, and asks no other member than Holder for promises. Claims need it.
	Armed bool `json:"armed,omitempty"`
	// Claimed says that the holder intends to take over.
	Claimed bool `json:"claimed,omitempty"`
	// Timeout is at least that of the owner while the Row is armed. Afterwards it keeps its value until the next Arm.
	Timeout Timeout `json:"timeout,omitempty"`
}

// A Verb is the kind of a Command.
type Verb string

const (
	// Arm allows claims. Only the owner may propose it, and with at most DefaultTimeout.
	Arm Verb = "arm"
	// Shorten lowers the Timeout of an armed Row, or confirms it. Only the owner may propose it.
	Shorten Verb = "shorten"
	// Extend raises the Timeout. Only the holder may propose it, so that it knows the longest lease that the owner can have
	// even if a quorum recovery forgets the Row.
	Extend Verb = "extend"
	// Claim and TakeOver may only be proposed by the holder.
	Claim    Verb = "claim"
	TakeOver Verb = "take-over"
	// Cancel ends a claim, or prevents one that may still be in flight. It is safe from any member.
	Cancel Verb = "cancel"
)

// A Command changes the Row with the sequence number Seq, and no other.
type Command struct {
	Verb Verb   `json:"verb"`
	Seq  uint64 `json:"seq"`
	// Timeout is the new one, for Arm, Shorten and Extend.
	Timeout Timeout `json:"timeout,omitempty"`
}

// Apply returns the Row after a command, and whether the command was accepted.
func (r Row) Apply(c Command) (Row, bool) {
	unclaimed := r.Armed && !r.Claimed
	switch {
	case c.Seq != r.Seq || !c.Timeout.Valid():
		return r, false
	case c.Verb == Arm && !r.Armed && r.Holder != "" && !DefaultTimeout.Less(c.Timeout):
		r.Armed, r.Timeout = true, c.Timeout
	case c.Verb == Shorten && unclaimed && !r.Timeout.Less(c.Timeout), c.Verb == Extend && unclaimed && r.Timeout.Less(c.Timeout):
		r.Timeout = c.Timeout
	case c.Verb == Claim && unclaimed:
		r.Claimed = true
	case c.Verb == Cancel:
		r.Claimed = false
	case c.Verb == TakeOver && r.Claimed:
		return r.Assign(r.Holder, r.Owner), true
	default:
		return r, false
	}
	r.Seq++
	return r, true
}

// Assign returns the Row with these members, disarmed and without a claim. With the same owner it is safe at any time and
// from any member, because claims stay forbidden until the owner has seen the change and armed again: that pauses protection,
// or replaces the holder. A different owner is safe only if the former one has stopped the instance.
func (r Row) Assign(owner, holder string) Row {
	return Row{Seq: r.Seq + 1, Owner: owner, Holder: holder, Timeout: r.Timeout}
}
