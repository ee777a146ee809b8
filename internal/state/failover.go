package state

import (
	"time"

	"incusd/api"
	"incusd/internal/state/lease"
)

const (
	// ReplicationFailover and ReplicationMaxAge are keys of instances and profiles.
	ReplicationFailover = "replication.failover"
	ReplicationMaxAge   = "replication.max_age"
	// FailoverPaused is a key of the server.
	FailoverPaused = "cluster.failover_paused"

	// PromotedByFailover is the cause of a Promotion that has followed a claim.
	PromotedByFailover = "failover"
	// PromotedByShutdown is the cause of a Promotion that has followed a release.
	PromotedByShutdown = "shutdown"

	// ReleaseGrace is how long the holder of a released instance waits for the owner to return.
	ReleaseGrace = time.Minute

	// By default a replica may be defaultMaxRounds intervals old, and at least minDefaultMaxAge.
	defaultMaxRounds = 10
	minDefaultMaxAge = 15 * time.Minute
	// minFailoverMembers is the smallest cluster that keeps its quorum without the owner.
	minFailoverMembers = 3
	// forgottenChanges is more changes of a lease than a recovery can forget.
	forgottenChanges = 1 << 32
)

// Protection is the part of a Replication that concerns automatic failover.
type Protection struct {
	// Auto and MaxAge follow the keys. Escape says why the fence would not contain the instance; see findEscape.
	Auto   bool          `json:"auto,omitempty"`
	MaxAge time.Duration `json:"max_age,omitempty"`
	Escape string        `json:"escape,omitempty"`

	// Seq, Armed, Claimed and Timeout are those of the lease.Row. Timeout is set from command version 4 on.
	Seq     uint64        `json:"seq,omitempty"`
	Armed   bool          `json:"armed,omitempty"`
	Claimed bool          `json:"claimed,omitempty"`
	Timeout lease.Timeout `json:"timeout,omitempty"`
	// Awaiting says that the holder would have claimed the instance, but waits for the owner to boot after a power failure of
	// all members. It ends with the next change of the lease, and is set from command version 4 on.
	Awaiting bool `json:"awaiting,omitempty"`
	// Released says that the owner has stopped the container for a shutdown, has completed a round since, and starts it only after a
	// change of the lease. It ends with that change, and is set from command version 6 on.
	Released bool `json:"released,omitempty"`
	// Problem is why the owner cannot fence the instance, or has shut down without releasing it.
	Problem string `json:"problem,omitempty"`
	// Draining says that the instance was armed when it was promoted without a claim, or its holder was recovered. It must not
	// start before the former owner's lease has expired.
	Draining bool `json:"draining,omitempty"`
	// Unconfirmed is the ID of a member whose takeover a recovery or a restore may have forgotten; see View.Unconfirmed.
	Unconfirmed string `json:"unconfirmed,omitempty"`
	// Suspended ends with the next round, and is set from command version 6 on.
	Suspended Suspension `json:"suspended,omitempty"`
}

// Lease returns the replicated part of the instance's lease.
func (r *Replication) Lease() lease.Row {
	p := r.Protection
	return lease.Row{Seq: p.Seq, Owner: r.Owner, Holder: r.Holder, Armed: p.Armed, Claimed: p.Claimed, Timeout: p.Timeout}
}

func (r *Replication) setLease(row lease.Row) {
	p := &r.Protection
	p.Awaiting = p.Awaiting && p.Seq == row.Seq
	p.Released = p.Released && p.Seq == row.Seq
	p.Seq, p.Armed, p.Claimed, p.Timeout = row.Seq, row.Armed, row.Claimed, row.Timeout
}

// Lease returns the lease of any instance. Without a replication it is disarmed, and its sequence number lies between those of
// the earlier and the later replications. ok is false if the owner must not act on the row; see Unconfirmed.
func (v *View) Lease(instance string) (row lease.Row, ok bool) {
	if r, ok := v.Replication(instance); ok {
		return r.Lease(), v.Unconfirmed(r) == ""
	}
	row.Seq = v.Cluster().LeaseSeq
	if i, ok := v.Instance(instance); ok {
		row.Owner = i.MemberID
	}
	return row, true
}

// Unconfirmed returns the name of the member that may be running an instance although the row says otherwise, or "". That
// lasts until the member denies it or is removed, or an administrator forces a start.
func (v *View) Unconfirmed(r *Replication) string {
	id := r.Protection.Unconfirmed
	if id == "" || id == r.Owner || !r.Protection.Auto {
		return ""
	}
	if m, ok := activeMember(v.txn, id); ok {
		return m.Name
	}
	if former, ok := v.Removed(id); ok && former.Awaited != nil {
		return former.Name
	}
	return ""
}

// FailoverIsPaused reports whether an administrator has paused all automatic failover.
func (v *View) FailoverIsPaused() bool {
	paused, _ := api.ParseBool(v.ConfigOf(FailoverPaused)[FailoverPaused])
	return paused
}

// followProtection derives the settings of r.Protection from an instance's expanded configuration. If strict is set, it
// rejects a new escape, unless toleratesEscape.
func (tx *readTx) followProtection(r *Replication, i *Instance, config map[string]string,
	devices map[string]map[string]string, strict bool) error {
	p, before := &r.Protection, r.Protection
	p.Auto = config[ReplicationFailover] == "auto"
	p.MaxAge, p.Escape = 0, ""
	if !p.Auto {
		p.Problem, p.Suspended, p.Released = "", "", false
		return nil
	}
	p.MaxAge, _ = time.ParseDuration(config[ReplicationMaxAge])
	if p.MaxAge <= 0 {
		p.MaxAge = max(defaultMaxRounds*r.Interval, minDefaultMaxAge)
	} else if strict && p.MaxAge < 2*r.Interval {
		return badRequest("%s of instance %q must be at least twice its %s", ReplicationMaxAge, i.Name, ReplicationInterval)
	}
	if p.Suspended == SuspendedByAge && p.MaxAge > before.MaxAge {
		p.Suspended = ""
	}
	p.Escape = tx.view().findEscape(i.Project, config, devices)
	if strict && p.Escape != "" && p.Escape != before.Escape && !tx.view().toleratesEscape(i, before) {
		return errEscape(i, p.Escape)
	}
	if p.Escape != escapeRawLXC && tx.view().keepsRawLXC(i, before) {
		p.Escape = escapeFormerRawLXC
	}
	return nil
}

// checkNoFailover rejects automatic failover for an instance without an interval, until there is a default one.
func (tx *readTx) checkNoFailover(i *Instance, config map[string]string) error {
	if config[ReplicationFailover] != "auto" || tx.has(FeatureDefaultInterval) {
		return nil
	}
	return api.Errorf(api.BadRequest, "Instance %q cannot have automatic failover without a replica", i.Name).
		WithHint("until all members are upgraded, also set %s, or unset %s", ReplicationInterval, ReplicationFailover)
}

// raiseLeaseSeq makes seq the lowest sequence number of the leases without a replication.
func (tx *transaction) raiseLeaseSeq(seq uint64) {
	if c := clusterOf(tx.Txn); seq > c.LeaseSeq {
		c.LeaseSeq = seq
		clusterTable.put(tx, &c)
	}
}

// forgetLease prepares a lease for a restore or a quorum recovery, after which members may know later rows than the state.
// The owner may have a lease for any Timeout that the survivor has known; see lease.Extend.
func (r *Replication) forgetLease(survivor string, longest lease.Timeout) {
	r.Protection.Seq += forgottenChanges
	r.Protection.Released = false
	if r.Protection.Armed && r.Holder == survivor { // it can be promoted while the owner's lease lasts
		r.Protection.Draining, r.Protection.Timeout = true, longest
	}
	if r.Protection.Auto && r.Holder != "" {
		r.Protection.Unconfirmed = r.Holder
	}
}

// inheritUnconfirmed passes Protection.Unconfirmed to the successor of a member, whose host may still run the instances.
func (tx *transaction) inheritUnconfirmed(former, id string) {
	for _, r := range replicationTable.list(tx.Txn, primary) {
		if next := *r; r.Protection.Unconfirmed == former {
			next.Protection.Unconfirmed = id
			replicationTable.put(tx, &next)
		}
	}
}
