package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Keys of instances and profiles that configure replication.
const (
	ReplicationInterval = "replication.interval"
	ReplicationTarget   = "replication.target"
)

// IsReplicationKey reports whether a key of an instance configures its replication.
func IsReplicationKey(key string) bool { return strings.HasPrefix(key, "replication.") }

// A Replication is the row of a replicated instance; see replicationPolicy. Its owner sends the root volume, the attached custom
// volumes and their snapshots to its holder in rounds. Apply derives the row from the instance; see followReplication.
type Replication struct {
	// Instance is the instance's ID.
	Instance string `json:"instance"`
	// Owner and Holder are member IDs. Holder is empty until the owner has chosen one.
	Owner  string `json:"owner"`
	Holder string `json:"holder,omitempty"`
	// NextHolder replaces Holder with its first complete round. Until then Holder keeps Last, and gets interim rounds, so a
	// change of the holder never leaves the instance without a current replica.
	NextHolder string `json:"next_holder,omitempty"`
	// Epoch advances with every change of these members. Rounds of other epochs are refused.
	Epoch uint64 `json:"epoch"`
	// Since is when the epoch began.
	Since time.Time `json:"since"`
	// Interval is that of the replicationPolicy, and Target the value of the key.
	Interval time.Duration `json:"interval"`
	Target   string        `json:"target,omitempty"`
	// Volumes has the instance's volumes, root first, and then those that only Last still has.
	Volumes []ReplicatedVolume `json:"volumes"`
	// Rounds counts the committed rounds of all epochs.
	Rounds uint64 `json:"rounds,omitempty"`
	// Last is the newest round that is complete on the holder; nil if there is none.
	Last *ReplicaRound `json:"last,omitempty"`
	// Failure is why the latest round has failed or, while Activating is set, the activation.
	Failure string `json:"failure,omitempty"`
	// Recovered is set from a restore or a quorum recovery until the next round. The row may be older than a change of the
	// owner, so that the supposed replica is the only copy. No deletion is recorded meanwhile.
	Recovered bool `json:"recovered,omitempty"`
	// Activating is the round from which the owner has yet to create the volumes of the promoted instance.
	Activating *ReplicaRound `json:"activating,omitempty"`
	// Promotion is the latest takeover; nil if there was none.
	Promotion *Promotion `json:"promotion,omitempty"`
	// Takeover is set while Promotion can be undone. Like the next two fields, it needs command version 4.
	Takeover       *Takeover      `json:"takeover,omitempty"`
	FailedTakeover FailedTakeover `json:"failed_takeover,omitzero"`
	// Obstacles has the reports of Holder and NextHolder, by member ID; see ReplicaReadiness.
	Obstacles map[string]string `json:"obstacles,omitempty"`
	// Protection is the state of automatic failover.
	Protection Protection `json:"protection,omitzero"`
	// Verification is about the replica on Holder. It is set from command version 4 on.
	Verification ReplicaVerification `json:"verification,omitzero"`
	// Review is set from command version 6 on.
	Review ReplicaReview `json:"review,omitzero"`
}

// A ReplicatedVolume is a root or custom volume of which the owner and the holder may have checkpoints.
type ReplicatedVolume struct {
	// Parent is the ID of the instance or custom volume.
	Parent  string `json:"parent"`
	Project string `json:"project"`
	Pool    string `json:"pool"`
	// Size is what the replica counts towards the project's disk limits: the sizes of the volume and its snapshots, in bytes.
	Size int64 `json:"size,omitempty"`
}

// ReplicaChain returns the name of the checkpoints of one of an instance's volumes.
func ReplicaChain(instance, parent string) string {
	return ReplicaChainPrefix + hashOf(instance, parent)[:32]
}

// ReplicaChainPrefix begins every ReplicaChain.
const ReplicaChainPrefix = "replica-"

var replicationTable = &table[Replication]{
	name:  "replication",
	topic: topicOther, // rounds must not wake the reconcilers
	indexes: []index[Replication]{
		{name: primary, key: func(r *Replication) string { return r.Instance }},
		{name: "member", keys: func(r *Replication) []string {
			return slices.DeleteFunc([]string{r.Owner, r.Holder, r.NextHolder}, func(id string) bool { return id == "" })
		}},
		{name: "parent", keys: func(r *Replication) (ids []string) {
			return collect.Map(r.Volumes, func(v ReplicatedVolume) string { return v.Parent })
		}},
	},
	derive:  (*transaction).accountReplication,
	member:  custom[Replication]("promoteReplicasOf", "endReplicationsOn", "inheritReplicas", "forgetReplicas"),
	project: custom[Replication]("followReplications"),
}

// Replication returns the replication of the instance with that ID.
func (v *View) Replication(instance string) (*Replication, bool) {
	return replicationTable.get(v.txn, primary, instance)
}

// Replications returns all replications, by instance ID.
func (v *View) Replications() []*Replication { return replicationTable.list(v.txn, primary) }

// ReplicationsOn returns the replications of which a member is the owner, the holder or the next holder.
func (v *View) ReplicationsOn(member string) []*Replication {
	return replicationTable.list(v.txn, "member", member)
}

// Covers reports whether the replication includes a volume in a pool.
func (r *Replication) Covers(parent, pool string) bool {
	return slices.ContainsFunc(r.Volumes, func(v ReplicatedVolume) bool { return v.Parent == parent && v.Pool == pool })
}

// Receiver returns the ID of the member to which the rounds go.
func (r *Replication) Receiver() string { return cmp.Or(r.NextHolder, r.Holder) }

// Interim returns a copy of the row as it applies to an interim round, whose Receiver is the Holder.
func (r *Replication) Interim() *Replication {
	interim := *r
	interim.NextHolder = ""
	return &interim
}

// ReplicaTarget returns the replication.target in effect. It is ignored while it names the owner, as after a promotion.
func (v *View) ReplicaTarget(r *Replication) string {
	return keyIf(r.Target != v.MemberName(r.Owner), r.Target)
}

// MatchesTarget reports whether a value of replication.target admits the member.
func (m *Member) MatchesTarget(target string) bool {
	if group, isGroup := strings.CutPrefix(target, "@"); isGroup {
		return slices.Contains(m.Groups, group)
	}
	return target == "" || target == m.Name
}

// setNextHolder begins an epoch in which the rounds go to another member, or to the holder if that is "". It leaves the lease
// alone. r is a copy, which the caller stores.
func (tx *transaction) setNextHolder(r *Replication, member string) {
	tx.releaseReplica(r, r.NextHolder)
	r.NextHolder, r.Failure, r.Takeover = member, "", nil
	r.Obstacles = maps.Clone(r.Obstacles)
	maps.DeleteFunc(r.Obstacles, func(reporter, _ string) bool { return reporter != r.Holder })
	r.Epoch, r.Since = r.Epoch+1, tx.now
	tx.topics |= topicEntities
}

// assign begins an epoch with this owner and holder, and without a next holder. It is the only function that changes the two.
// r is a copy, which the caller stores.
func (tx *transaction) assign(r *Replication, owner, holder string) {
	if holder != r.Holder {
		r.Last = nil
		tx.resetVerification(r)
	}
	if holder == r.NextHolder { // it keeps what it has received
		r.NextHolder = ""
	}
	r.setLease(r.Lease().Assign(owner, holder))
	r.Protection.Problem = ""
	r.Owner, r.Holder = owner, holder
	tx.setNextHolder(r, "")
	if r.FailedTakeover.Member == owner {
		r.FailedTakeover = FailedTakeover{}
	}
}

// CheckHolder reports why a member cannot have the replica of an instance. It does not consider whether the member is
// available, nor replication.target.
func (v *View) CheckHolder(r *Replication, member string) error {
	return v.read().checkHolder(r, member)
}

func (tx *readTx) checkHolder(r *Replication, member string) error {
	i, _ := instanceTable.get(tx.Txn, primary, r.Instance)
	m, ok := activeMember(tx.Txn, member)
	switch {
	case !ok:
		return refuse(api.MemberNotFound)
	case m.ID == r.Owner:
		return badRequest("Member %q owns the instance", m.Name)
	case !slices.Contains(api.RunnableArchitectures(m.Architecture), i.Architecture):
		return badRequest("Member %q cannot run %s instances", m.Name, i.Architecture)
	}
	if err := tx.view().CheckHolderLinked(r, m.ID); err != nil {
		return err
	}
	if p, ok := projectOf(tx.Txn, i.Project); ok {
		if err := tx.permitMember(p, m.ID); err != nil {
			return err
		}
	}
	for _, v := range r.Volumes {
		if poolCondition(tx.Txn, m.ID, v.Pool) != PoolAvailable {
			return errPoolUnavailable(v.Pool, m)
		}
		if e, ok := entityTable.get(tx.Txn, primary, v.Parent); ok && e.Home() == r.Owner {
			if err := checkNameFreeOn(tx.Txn, e, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkNameFreeOn rejects a member that has another custom volume with the name of e.
func checkNameFreeOn(txn *memdb.Txn, e *Entity, m *Member) error {
	if _, taken := entityTable.get(txn, "name", onMember(e.sortKey(), m.ID)); taken {
		return api.Errorf(api.Conflict, "Member %q has another storage volume named %q", m.Name, e.Name).
			WithHint("rename that one: incus storage volume rename %s %s NEW-NAME --target %s", e.Pool, e.Name, m.Name)
	}
	return nil
}

const KindReplicaAssign = "replica.assign"

var replicationCommands = []command{declare(KindReplicaAssign, applyReplicaAssign, requireAdmin)}

// ReplicaAssign is the body of "replica.assign": the owner has chosen another holder, or none. The former holder
// deletes its replica, but a complete one only when its successor has one. The command is rejected with
// PreconditionFail in another epoch.
type ReplicaAssign struct {
	Instance string `json:"instance"`
	Epoch    uint64 `json:"epoch"`
	Holder   string `json:"holder,omitempty"`
}

func applyReplicaAssign(tx *transaction, b *ReplicaAssign) (any, error) {
	r, ok := replicationTable.get(tx.Txn, primary, b.Instance)
	switch {
	case !ok || r.Epoch != b.Epoch:
		return nil, refuse(api.PreconditionFail)
	case tx.cmd.Origin != "" && tx.cmd.Origin != r.Owner:
		return nil, refuse(api.NotOwner)
	case b.Holder == r.Receiver():
		return nil, nil
	}
	if err := checkNotMoving(tx.Txn, r.Instance); err != nil {
		return nil, err
	}
	if b.Holder != "" && b.Holder != r.Holder {
		if err := tx.checkHolder(r, b.Holder); err != nil {
			return nil, err
		}
	}
	next := *r
	switch {
	case b.Holder == r.Holder:
		tx.setNextHolder(&next, "")
	case b.Holder != "" && r.Last != nil:
		tx.setNextHolder(&next, b.Holder)
	default:
		tx.replaceHolder(&next, b.Holder)
	}
	replicationTable.put(tx, &next)
	return nil, nil
}

// replaceHolder makes the holder delete its replica, and assigns another. r is a copy, which the caller stores.
func (tx *transaction) replaceHolder(r *Replication, holder string) {
	if r.Verification.Unkept { // the holder may have the only intact files, which become a former replica
		r.openReview(r.Owner, holder)
	}
	for _, v := range r.Volumes {
		if poolCondition(tx.Txn, r.Owner, v.Pool) == PoolAvailable { // otherwise the holder may have the only copy
			tx.releaseVolume(r, v, r.Holder, true)
		}
	}
	tx.assign(r, r.Owner, holder)
	i, _ := instanceTable.get(tx.Txn, primary, r.Instance)
	tx.emitInstance(i, "replica-assigned", map[string]any{"holder": keyIf(holder != "", tx.view().MemberName(holder))})
}
