package lease

// OwnerRecord is the durable part of an Owner. It must be on disk before the result of Arm is proposed. Any other change may
// be lost in a crash.
type OwnerRecord struct {
	// Seq is that of the newest Row that the owner has acted on. Older ones are ignored, because a replica may be behind
	// after a restart.
	Seq uint64 `json:"seq"`
	// Fenced says that the instance is on the network only until the deadline.
	Fenced bool `json:"fenced,omitempty"`
	// Holder is the only member to ask for promises; empty for none.
	Holder string `json:"holder,omitempty"`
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
		return Command{Cancel, r.Seq}, true
	case r.Armed:
		o.OwnerRecord = OwnerRecord{Seq: r.Seq, Fenced: true, Holder: r.Holder}
	default:
		o.OwnerRecord = OwnerRecord{Seq: r.Seq}
	}
	return Command{}, false
}

// Arm fences the instance of a disarmed Row, and returns the command that allows claims. The caller proposes it when the
// fence is in effect and the record is on disk, and repeats the call until the Row has changed.
func (o *Owner) Arm(r Row, now Time) (Command, bool) {
	switch {
	case r.Owner != o.Member || r.Armed || r.Holder == "" || r.Seq+1 < o.Seq:
		return Command{}, false
	case r.Seq >= o.Seq:
		// No claim precedes the first proposal, so it renews the lease. A repetition does not.
		o.OwnerRecord, o.Deadline = OwnerRecord{Seq: r.Seq + 1, Fenced: true, Holder: r.Holder}, now+Term
	}
	return Command{Arm, r.Seq}, o.Fenced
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
		o.Deadline = max(o.Deadline, r.Begun+Term)
	}
}

// Read is Observe for the result of a linearizable read that began during the Renewal. It may also extend the deadline.
func (o *Owner) Read(r Renewal, row Row) (Command, bool) {
	// The Row before an Arm that is still in flight counts, too.
	if row.Owner == o.Member && !row.Claimed && o.Holder != "" {
		o.Deadline = max(o.Deadline, r.Begun+Term)
	}
	return o.Observe(row)
}
