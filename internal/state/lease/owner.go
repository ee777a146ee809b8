package lease

// OwnerRecord is the durable part of an Owner. It must be on disk before the result of Arm or Shorten is proposed. Any
// other change may be lost in a crash.
type OwnerRecord struct {
	// Seq is that of the newest Row that the owner has acted on. Older ones are ignored, because a replica may be behind
	// after a restart.
	Seq uint64 `json:"seq"`
	// Fenced says that the instance is on the network only until the deadline.
	Fenced bool `json:"fenced,omitempty"`
	// Holder is the only member to ask for promises; empty for none.
	Holder string `json:"holder,omitempty"`
	// Timeout is the shortest among that of the Row with Seq and those that the owner has proposed for it.
	Timeout Timeout `json:"timeout,omitempty"`
}

// An Owner is the state of the member that runs an instance. Without a record, the instance is not fenced.
type Owner struct {
	Member string
	OwnerRecord
	// Deadline is when a fenced instance must be off the network. It is zero after a reboot.
	Deadline Time
}

// Allowed reports whether the instance may be on the network.
func (o *Owner) Allowed(now Time) bool { return !o.Fenced || now < o.Deadline }

// Observe applies a Row, which may be stale. It returns a command to propose, if any.
func (o *Owner) Observe(r Row) (Command, bool) {
	switch {
	case r.Seq < o.Seq:
	case r.Owner != o.Member:
		o.OwnerRecord, o.Deadline = OwnerRecord{Seq: r.Seq, Fenced: true}, 0
	case r.Claimed:
		return Command{Verb: Cancel, Seq: r.Seq}, true
	case r.Armed:
		timeout := r.Timeout
		if r.Seq == o.Seq && o.Holder != "" { // a Shorten may be in flight
			timeout = Shorter(timeout, o.Timeout)
		}
		o.OwnerRecord = OwnerRecord{Seq: r.Seq, Fenced: true, Holder: r.Holder, Timeout: timeout}
	default:
		o.OwnerRecord = OwnerRecord{Seq: r.Seq}
	}
	return Command{}, false
}

// Arm fences the instance of a disarmed Row, and returns the command that allows claims. The caller proposes it when the
// fence is in effect and the record is on disk, and repeats the call until the Row has changed.
func (o *Owner) Arm(r Row, timeout Timeout, now Time) (Command, bool) {
	timeout = Shorter(timeout, DefaultTimeout)
	switch {
	case r.Owner != o.Member || r.Armed || r.Holder == "" || r.Seq+1 < o.Seq:
		return Command{}, false
	case r.Seq >= o.Seq:
		// No claim precedes the first proposal, so it renews the lease. A repetition does not.
		o.OwnerRecord = OwnerRecord{Seq: r.Seq + 1, Fenced: true, Holder: r.Holder, Timeout: timeout}
		o.Deadline = now + timeout.Term()
	}
	o.limit(timeout, now)
	return Command{Verb: Arm, Seq: r.Seq, Timeout: timeout}, o.Fenced
}

// Shorten applies a Timeout that is shorter than that of an armed Row, which the owner has observed, and returns the command
// that lets the holder rely on it. The caller treats that like the result of Arm. If an earlier call is no longer wanted, the
// command only advances the Row, which ends the effect of that call.
func (o *Owner) Shorten(r Row, timeout Timeout, now Time) (Command, bool) {
	timeout = Shorter(timeout, r.Timeout)
	current := r.Owner == o.Member && r.Armed && !r.Claimed && r.Seq == o.Seq && o.Holder != ""
	if !current || timeout == r.Timeout && o.Timeout == r.Timeout {
		return Command{}, false
	}
	o.limit(timeout, now)
	return Command{Verb: Shorten, Seq: r.Seq, Timeout: timeout}, true
}

// limit makes the owner obey a Timeout from now on, including the renewals that it already has.
func (o *Owner) limit(timeout Timeout, now Time) {
	o.Timeout = Shorter(o.Timeout, timeout)
	o.Deadline = min(o.Deadline, now+o.Timeout.Term())
}

// Inherit adopts the deadline that an earlier process has left in the fence, which may precede a Shorten.
func (o *Owner) Inherit(deadline, now Time) {
	if o.Holder != "" {
		o.Deadline = max(o.Deadline, min(deadline, now+o.Timeout.Term()))
	}
}

// A Renewal is one attempt to extend the deadline. The owner sends Seq to Holder, and reads the Row.
type Renewal struct {
	Begun  Time
	Seq    uint64
	Holder string
}

// Renew begins a Renewal.
func (o *Owner) Renew(now Time) Renewal { return Renewal{Begun: now, Seq: o.Seq, Holder: o.Holder} }

// Promised extends the deadline after the Renewal's holder has promised.
func (o *Owner) Promised(r Renewal) {
	if r.Holder != "" && r.Holder == o.Holder {
		o.Deadline = max(o.Deadline, r.Begun+o.Timeout.Term())
	}
}

// Read is Observe for the result of a linearizable read that began during the Renewal. It may also extend the deadline.
func (o *Owner) Read(r Renewal, row Row) (Command, bool) {
	// The Row before an Arm that is still in flight counts, too.
	if row.Owner == o.Member && !row.Claimed && o.Holder != "" {
		o.Deadline = max(o.Deadline, r.Begun+o.Timeout.Term())
	}
	return o.Observe(row)
}
