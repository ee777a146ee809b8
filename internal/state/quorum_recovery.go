package state

import (
	"fmt"
	"slices"
	"time"

	"incusd/api"
)

// A Recovery records that the cluster lost quorum and continued from one member's local database. Each recovery starts a new
// incarnation of the cluster. Members of earlier incarnations are fenced.
type Recovery struct {
	// Incarnation is the new incarnation. ID is a UUID: two independent recoveries start the same incarnation under
	// different IDs.
	Incarnation int    `json:"incarnation"`
	ID          string `json:"id"`
	// Member and Name identify the member whose local database was used.
	Member string    `json:"member"`
	Name   string    `json:"name"`
	At     time.Time `json:"at"`
	// Copy is the extent of that member's log.
	Copy LogExtent `json:"copy"`
	// Voters are the IDs of the former voters.
	Voters []string `json:"voters"`
}

// A LogExtent describes the entries that a log holds.
type LogExtent struct {
	// Compacted is the index up to which a snapshot has replaced the entries. Those entries are committed.
	Compacted uint64 `json:"compacted"`
	// Terms says at which index each term begins, for the entries after Compacted.
	Terms []TermStart `json:"terms"`
	// Last is the index of the last entry.
	Last uint64 `json:"last"`
}

// A TermStart is the first entry of a term.
type TermStart struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Holds reports whether the log has the entry with that index and term. Logs that share an entry share all entries
// before it. So the log then has everything that a member had when it had applied that entry. Entries up to Compacted
// are committed, so every member that has applied them has the same ones.
func (e LogExtent) Holds(index, term uint64) bool {
	if index <= e.Compacted {
		return true
	}
	if index > e.Last {
		return false
	}
	held := uint64(0)
	for _, t := range e.Terms {
		if t.Index <= index {
			held = t.Term
		}
	}
	return held == term
}

// Limits of the recovery history.
const (
	// MaxRecoveries is how many recoveries are retained. Members of older incarnations must join anew.
	MaxRecoveries = 16
	// MaxTermStarts bounds the terms of a log; a recovery names the latest.
	MaxTermStarts = 256
)

var recoveryTable = &table[Recovery]{
	name:    "recovery",
	topic:   topicMembers,
	indexes: []index[Recovery]{{name: primary, key: func(r *Recovery) string { return ordered(uint64(r.Incarnation)) }}},
	member:  retain[Recovery](), // history
}

// Recoveries returns the recoveries that are retained, by incarnation.
func (v *View) Recoveries() []*Recovery { return recoveryTable.list(v.txn, primary) }

// Recovery returns the latest recovery; false if the cluster was never recovered.
func (v *View) Recovery() (*Recovery, bool) { return recoveryTable.edge(v.txn, primary, true) }

const (
	KindClusterRecover = "cluster.recover"
	KindMemberReadmit  = "member.readmit"
	KindClusterRestore = "cluster.restore"
)

var quorumRecoveryCommands = []command{
	declare(KindClusterRecover, applyClusterRecover, requireAdmin),
	declare(KindMemberReadmit, applyMemberReadmit, requireAdmin),
	declare(KindClusterRestore, applyClusterRestore, requireAdmin),
}

// ClusterRecover is the body of "cluster.recover". It is never proposed, but written into the local database of a
// stopped member whose cluster has lost quorum. It revokes the live tokens, because the lost tail of the log may have
// used some of them. It is idempotent, and rejected with Conflict if another recovery began that
// incarnation.
type ClusterRecover struct {
	ID          string    `json:"id"`
	MemberID    string    `json:"member_id"`
	Incarnation int       `json:"incarnation"`
	Copy        LogExtent `json:"copy"`
	Voters      []string  `json:"voters"`
}

func applyClusterRecover(tx *transaction, b *ClusterRecover) (any, error) {
	c := clusterOf(tx.Txn)
	self, ok := activeMember(tx.Txn, b.MemberID)
	switch {
	case !c.Enabled:
		return nil, refuse(api.NotClustered)
	case !ok:
		return nil, refuse(api.MemberNotFound)
	}
	if last, ok := recoveryTable.edge(tx.Txn, primary, true); ok && last.ID == b.ID && last.Incarnation == b.Incarnation {
		return nil, nil
	}
	if err := checkKey("recovery ID", b.ID); err != nil {
		return nil, err
	}
	if b.Incarnation != c.Incarnation+1 {
		return nil, api.Errorf(api.Conflict, "incarnation %d cannot begin, the cluster is in its incarnation %d",
			b.Incarnation, c.Incarnation)
	}
	c.Incarnation = b.Incarnation
	clusterTable.put(tx, &c)
	tx.recordRecovery(&Recovery{
		Incarnation: b.Incarnation, ID: b.ID, Member: self.ID, Name: self.Name, At: tx.now, Copy: b.Copy, Voters: b.Voters,
	})
	tx.revokeAll()
	tx.forgetMoves()
	tx.forgetReplicas(self.ID)
	if tx.has(FeatureKeptReplicas) {
		tx.reviewReplicas()
	}
	if tx.has(FeatureConfirmedExpiry) {
		tx.doubtExpiries()
	}
	tx.forgetRollout("a quorum recovery", true)
	tx.forgetBackupInventories()
	for _, m := range membersIn(tx.Txn, MemberActive) {
		tx.fence(m, self, b.Incarnation)
	}
	return nil, nil
}

func (tx *transaction) recordRecovery(r *Recovery) {
	recoveryTable.put(tx, r)
	for len(recoveryTable.list(tx.Txn, primary)) > MaxRecoveries {
		oldest, _ := recoveryTable.edge(tx.Txn, primary, false)
		recoveryTable.drop(tx, oldest)
	}
}

// revokeAll ends all joins and all live tokens. The state may be older than the last acknowledged change. So a token
// may have been used or revoked since, and would admit another server.
func (tx *transaction) revokeAll() {
	for _, m := range membersIn(tx.Txn, MemberJoining) {
		tx.endJoin(m)
	}
	for _, t := range tokenTable.list(tx.Txn, "name") {
		tx.revoke(t)
	}
}

// fence fences m. If m is self, the member being recovered, it becomes the only voter instead.
func (tx *transaction) fence(m, self *Member, incarnation int) {
	m = m.Clone()
	if m.ID == self.ID {
		m.Fenced, m.Role, m.Offline, m.Since, m.Reason = 0, RoleVoter, false, tx.now, ""
		m.Stopping, m.ShutDown, m.Removal = false, false, nil
	} else {
		m.Fenced, m.Role, m.Offline, m.Since = incarnation, RoleSpare, true, tx.now
		m.Reason = fmt.Sprintf("Fenced by the recovery on %s: remove or replace it", self.Name)
	}
	memberTable.put(tx, m)
}

// MemberReadmit is the body of "member.readmit": a fenced member rejoins the cluster. It must have been a
// non-voter without entries that the recovered local database lacks, and must have installed the cluster's current state. The
// command is idempotent. It is rejected with MemberFenced, and the cause, if the member cannot be readmitted.
type MemberReadmit struct {
	ID string `json:"id"`
	// Incarnation is the one that the member comes from, and Recovery the ID of the recovery that began it, empty for
	// the first. Index and Term are those of the last entry that the member had applied in it.
	Incarnation int    `json:"incarnation"`
	Recovery    string `json:"recovery,omitempty"`
	Index       uint64 `json:"index"`
	Term        uint64 `json:"term"`
}

func applyMemberReadmit(tx *transaction, b *MemberReadmit) (any, error) {
	m, ok := activeMember(tx.Txn, b.ID)
	switch {
	case !ok:
		return nil, refuse(api.MemberRemoved)
	case m.Fenced == 0:
		return nil, nil
	}
	if err := readmissible(recoveryTable.list(tx.Txn, primary), m, b); err != nil {
		return nil, err
	}
	m = m.Clone()
	m.Fenced, m.Since, m.Reason = 0, tx.now, "no answer since the recovery"
	memberTable.put(tx, m)
	tx.emit("cluster-member-updated", source("/1.0/cluster/members", m.Name), nil)
	return nil, nil
}

// Readmissible returns why the member cannot rejoin the recovered cluster; nil if it can. "member.readmit" uses the
// same check.
func (v *View) Readmissible(b MemberReadmit) error {
	m, ok := v.Member(b.ID)
	if !ok {
		return refuse(api.MemberRemoved)
	}
	return readmissible(v.Recoveries(), m, &b)
}

func readmissible(recoveries []*Recovery, m *Member, b *MemberReadmit) error {
	i := slices.IndexFunc(recoveries, func(r *Recovery) bool { return r.Incarnation == b.Incarnation+1 })
	if i < 0 {
		return api.Errorf(api.MemberFenced, "Member %q belongs to incarnation %d, whose recovery this cluster has no record of",
			m.Name, b.Incarnation)
	}
	if !b.comesFrom(recoveries) {
		return api.Errorf(api.MemberFenced,
			"Member %q belongs to incarnation %d of a different recovery (%.8s): its log may have diverged, so it cannot rejoin automatically",
			m.Name, b.Incarnation, b.Recovery)
	}
	for _, r := range recoveries[i:] {
		if slices.Contains(r.Voters, m.ID) {
			return api.Errorf(api.MemberFenced,
				"Member %q was a voter when the cluster was recovered on %s at %s: it may hold changes that the cluster lost, so it cannot rejoin automatically",
				m.Name, r.Name, r.At.Format(time.RFC3339))
		}
	}
	if r := recoveries[i]; !r.Copy.Holds(b.Index, b.Term) {
		return api.Errorf(api.MemberFenced,
			"Member %q holds entries up to %d of term %d, which the copy of %s, recovered at %s with entries up to %d, lacks",
			m.Name, b.Index, b.Term, r.Name, r.At.Format(time.RFC3339), r.Copy.Last)
	}
	return nil
}

// comesFrom reports whether the member is of an incarnation that this cluster went through. The number alone does not
// show that: clusters that were recovered independently use the same numbers.
func (b *MemberReadmit) comesFrom(recoveries []*Recovery) bool {
	if b.Incarnation == 1 {
		return b.Recovery == ""
	}
	return slices.ContainsFunc(recoveries, func(r *Recovery) bool { return r.Incarnation == b.Incarnation && r.ID == b.Recovery })
}

// ClusterRestore is the body of "cluster.restore". It is never proposed, but written into the state that
// was read from a backup. It makes this the state of a new cluster whose only member is Member, or of a new
// standalone server if the backup is of one. Only the ID, key pair, architecture and command version of Member are
// used. Everything else comes from the former member called Name, if there is one. Live tokens are revoked. The
// other members are awaited; see Removed.Awaited.
type ClusterRestore struct {
	ClusterID string `json:"cluster_id"`
	Member    Member `json:"member"`
	// Name and Address are empty for a standalone server.
	Name    string `json:"name"`
	Address string `json:"address"`
	// BackupTime is when the backup was taken. Command version 4 introduced it.
	BackupTime time.Time `json:"backup_time,omitzero"`
}

func applyClusterRestore(tx *transaction, b *ClusterRestore) (any, error) {
	c := clusterOf(tx.Txn)
	if err := checkRestore(c, b); err != nil {
		return nil, err
	}
	if former, ok := memberTable.get(tx.Txn, "name", b.Name); ok && former.Witness && former.State == MemberActive {
		return nil, errRestoreWitness(b.Name)
	}
	tx.revokeAll()
	tx.forgetMoves()
	tx.forgetReplicas("")
	tx.forgetRollout("a restore", false)
	tx.pauseBackupRepositories(b.BackupTime)
	tx.forgetBackupInventories()
	m := firstMember(tx, b.Member)
	if m.Has(FeatureKeptReplicas) {
		tx.reviewReplicas()
	}
	if m.Has(FeatureConfirmedExpiry) {
		tx.doubtExpiries()
	}
	if c.Enabled {
		m.Name, m.Address = b.Name, b.Address
	}
	former, inherits := memberTable.get(tx.Txn, "name", m.Name)
	if inherits {
		m.Number, m.Roles, m.Groups, m.Config = former.Number, former.Roles, former.Groups, former.Config
		m.FailureDomain, m.Description = former.FailureDomain, former.Description
		tx.restoreInstances(former.ID, m.ID)
		tx.inheritEntities(former.ID, m)
		tx.inheritRows(former.ID, m.ID)
	} else {
		m.Number = c.NextNumber
		c.NextNumber++
		tx.joinEntities(m.ID, nil)
	}
	for _, gone := range membersIn(tx.Txn, MemberActive) {
		switch {
		case !m.Has(featureAwaitedMembers):
			tx.dropMember(gone, "")
		case gone.Name != m.Name:
			tx.awaitMember(gone)
		default:
			tx.dropMember(gone, "")
			tx.dropInstances(gone.ID) // those that were being created or deleted; see awaitMember
		}
	}
	c.Restored = m.Has(featureAwaitedMembers)
	if m.Has(featureLostData) && !b.BackupTime.IsZero() {
		c.Gap = Gap{From: b.BackupTime, To: tx.now}
		tx.settleRestored()
	}
	for _, r := range recoveryTable.list(tx.Txn, primary) {
		recoveryTable.drop(tx, r)
	}
	tx.clearRequests()
	memberTable.put(tx, m)
	c.ID, c.Incarnation, c.Leader, c.Term = b.ClusterID, 1, "", 0
	clusterTable.put(tx, &c)
	return nil, nil
}

func checkRestore(c Cluster, b *ClusterRestore) error {
	if err := checkFounding(b.ClusterID, b.Member.ID, b.Member.Fingerprint); err != nil {
		return err
	}
	switch {
	case c.ID == "":
		return badRequest("the backup holds no cluster and no server")
	case c.ID == b.ClusterID:
		return api.Errorf(api.Conflict, "a restored cluster needs an ID of its own")
	case !c.Enabled:
		return nil
	}
	if err := api.ValidateMemberName(b.Name); err != nil {
		return err
	}
	return checkAddress(b.Address)
}

// inheritEntities gives a new member a former member's parts of pools, networks and volumes. None of them is created on
// its host yet.
func (tx *transaction) inheritEntities(former string, m *Member) {
	for _, e := range entityTable.list(tx.Txn, "place") {
		part, ok := e.Members[former]
		if !ok {
			continue
		}
		e = e.Clone()
		e.removeMember(former)
		e.release(former)
		if e.Filling { // it may have been completed since the backup, so its data is left alone
			entityTable.drop(tx, e)
			continue
		}
		if !e.Deleting {
			e.Members[m.ID] = EntityMember{Config: part.Config, Status: EntityPending}
			if m.Has(featurePoolMarkers) { // no other member is left that would have to know
				e.Members[m.ID] = inherited(part, former)
			}
		}
		tx.storeEntity(e)
	}
}
