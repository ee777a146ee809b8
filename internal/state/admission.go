package state

import (
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	KindMemberAdmit    = "member.admit"
	KindMemberActivate = "member.activate"
	KindMemberAbort    = "member.abort"
)

var admissionCommands = []command{
	declare(KindMemberAdmit, applyMemberAdmit, requireAdmin),
	declare(KindMemberActivate, applyMemberActivate, requireAdmin),
	declare(KindMemberAbort, applyMemberAbort, requireAdmin),
}

// MemberAdmit is the body of "member.admit": a server is admitted as a joining member. The server with
// that Fingerprint must have claimed a live token for Name; its certificate is taken from the claim. A joining row
// with the same fingerprint is replaced. If the name, address, certificate or version is rejected, the claim is
// released, and a join under it ends. An ID that was used before is rejected with Conflict, unless the same join is
// repeated. The result is the Member.
type MemberAdmit struct {
	// ID is the new member's Raft ID.
	ID             string `json:"id"`
	Fingerprint    string `json:"fingerprint"`
	Name           string `json:"name"`
	Address        string `json:"address"`
	Architecture   string `json:"architecture"`
	CommandVersion int    `json:"command_version"`
	// MeshKey is the server's own public key, if it has connected to the cluster's mesh.
	MeshKey string `json:"mesh_key,omitempty"`
}

// applyMemberAdmit writes the joining row. If the joiner cannot fix the cause of a rejection, the claim is released so
// that the token is free for the next attempt. If it can, with another ID or another claim, the claim stays.
func applyMemberAdmit(tx *transaction, b *MemberAdmit) (any, error) {
	c := clusterOf(tx.Txn)
	if !c.Enabled {
		return nil, refuse(api.NotClustered)
	}
	if err := checkKey("member ID", b.ID); err != nil {
		return nil, err
	}
	t, err := tx.claimToAdmit(b.Fingerprint)
	if err != nil {
		return nil, err
	}
	old, again := memberTable.get(tx.Txn, "fingerprint", b.Fingerprint)
	if tx.idUsed(b.ID) && !(again && old.State == MemberJoining && old.ID == b.ID) {
		return nil, api.Errorf(api.Conflict, "Member ID %s was used before", b.ID).WithHint("join again; every join generates a new ID")
	}
	if err := tx.checkAdmission(b, t); err != nil {
		return nil, &refusal{api.AsError(err), func(tx *transaction) { tx.abandon(t) }}
	}
	m := &Member{
		ID: b.ID, Number: c.NextNumber, Name: b.Name, Address: b.Address, Certificate: t.ClaimedCert, Fingerprint: b.Fingerprint,
		Architecture: b.Architecture, CommandVersion: b.CommandVersion, State: MemberJoining, Token: t.Hash, Replacing: t.Replaces,
		JoinDeadline: tx.now.Add(JoinTime), Since: tx.now, Role: RoleSpare, Witness: t.Witness,
		FailureDomain: DefaultFailureDomain, Groups: []string{DefaultGroup},
	}
	tx.admitToMesh(m, t, b.MeshKey)
	if again {
		m.Number = old.Number
		tx.dropMember(old, b.ID)
	} else {
		c.NextNumber++
		clusterTable.put(tx, &c)
	}
	memberTable.put(tx, m)
	tx.holdClaim(t)
	return m, nil
}

// checkAdmission validates the server's admission request.
func (tx *readTx) checkAdmission(b *MemberAdmit, t *Token) error {
	if err := t.CheckName(b.Name); err != nil {
		return err
	}
	if err := checkAddress(b.Address); err != nil {
		return err
	}
	if m, ok := memberTable.get(tx.Txn, "fingerprint", b.Fingerprint); ok && m.State == MemberActive {
		return api.Errorf(api.CertTaken, "The certificate already belongs to member %q", m.Name)
	}
	if err := tx.checkName(b.Name, b.Fingerprint, t.Replaces); err != nil {
		return err
	}
	if tx.has(featureNameCase) && !t.IsReplacement() {
		if err := tx.view().CheckMemberNameCase(b.Name, b.Fingerprint); err != nil {
			return err
		}
	}
	if err := tx.checkFreeAddress(b.Address, b.Fingerprint, t.Replaces); err != nil {
		return err
	}
	if needed := commandVersion(tx.Txn); b.CommandVersion < needed {
		return api.Errorf(api.VersionTooOld, "The joining server supports command version %d, but the cluster requires version %d",
			b.CommandVersion, needed)
	}
	switch {
	case !tx.view().HasMesh(), b.MeshKey == "" && tx.has(FeatureDefaultMesh):
		return nil
	case b.MeshKey == "":
		return ErrNotOnMesh()
	}
	return tx.checkMeshKey(b.ID, b.MeshKey)
}

func nameTaken(name string) error {
	return api.Errorf(api.NameTaken, "The cluster already has a member with name: %s", name)
}

// MemberActivate is the body of "member.activate": the joining member becomes a full member, and its token
// is consumed. It is idempotent, and rejected with JoinAborted if the row is gone.
type MemberActivate struct {
	ID string `json:"id"`
	// Entities holds the pools and networks that this server has created, by entity ID. A missing one becomes
	// EntityPending on the member, which then creates it. One that is being deleted also becomes EntityPending, so that
	// the member removes it. Entries for deleted entities are ignored.
	Entities map[string]EntityMember `json:"entities,omitempty"`
	// By is the requestor of the join, for the event. It grants no permissions.
	By *api.EventRequestor `json:"by,omitempty"`
	// FormerID is the member ID that a returning server had. A restore by command version 2 left the instances of such
	// members without a tombstone.
	FormerID string `json:"former_id,omitempty"`
}

func applyMemberActivate(tx *transaction, b *MemberActivate) (any, error) {
	m, ok := memberTable.get(tx.Txn, primary, b.ID)
	switch {
	case !ok:
		return nil, refuse(api.JoinAborted)
	case m.State == MemberActive:
		return nil, nil // the same joiner again; the first answer was lost
	}
	m = m.Clone()
	if err := tx.replaceMember(m, b.Entities, b.FormerID); err != nil {
		return nil, err
	}
	tx.succeedAwaited(m, b)
	m.State, m.JoinedAt, m.JoinDeadline = MemberActive, tx.now, time.Time{}
	m.Offline, m.Since, m.Reason = false, tx.now, ""
	m.MeshPending = tx.has(FeatureDefaultMesh) && tx.view().HasMesh()
	if m.MeshInvited != "" && (m.Witness || len(tx.view().Overlays()) == 0) { // the join has tested its links, and its firewall has no overlay to pass
		m.MeshPending = false
	}
	memberTable.put(tx, m)
	if !m.Witness {
		if err := tx.joinEntities(m.ID, b.Entities); err != nil {
			return nil, err
		}
	}
	used := tx.consumeToken(m)
	tx.add(Event{Action: "certificate-created", Source: source("/1.0/certificates", m.Fingerprint), Requestor: b.By})
	if used != nil {
		tx.add(Event{Action: "operation-cancelled", Source: source("/1.0/operations", used.Operation), Requestor: b.By, Token: used})
	}
	tx.add(Event{Action: "cluster-member-added", Source: source("/1.0/cluster/members", m.Name), Requestor: b.By})
	return nil, nil
}

// MemberAbort is the body of "member.abort": a join ends without a new member. It removes the joining row
// with that fingerprint and releases the claim on its token. Its result, an AbortResult, is the final decision on
// whether the join succeeded. ID is never admitted afterwards, unless it is that of a member.
type MemberAbort struct {
	// ID identifies the attempt to abort; a later attempt of the same server continues. If ID is empty, the current
	// attempt is aborted, even if it is only a claim so far.
	ID          string `json:"id,omitempty"`
	Fingerprint string `json:"fingerprint"`
}

// AbortResult is the result of "member.abort".
type AbortResult struct {
	// Active is true if the join had already succeeded: the server is a member and stays one.
	Active bool `json:"active"`
}

// applyMemberAbort decides whether the join of the server with that fingerprint succeeded. If the ID is not that of the
// row, it belongs to an earlier attempt. It is then never admitted, even if its admission is still in flight, and the
// later attempt continues.
func applyMemberAbort(tx *transaction, b *MemberAbort) (any, error) {
	if err := checkKey("fingerprint", b.Fingerprint); err != nil {
		return nil, err
	}
	if b.ID != "" {
		if err := checkKey("member ID", b.ID); err != nil {
			return nil, err
		}
		if m, ok := memberTable.get(tx.Txn, primary, b.ID); ok && m.Fingerprint != b.Fingerprint {
			return nil, api.Errorf(api.Conflict, "Member ID %s belongs to another server", b.ID)
		}
	}
	m, ok := memberTable.get(tx.Txn, "fingerprint", b.Fingerprint)
	switch {
	case ok && b.ID != "" && b.ID != m.ID:
		tx.retire(b.ID)
	case ok && m.State == MemberActive:
		return AbortResult{Active: true}, nil
	case ok:
		tx.endJoin(m)
	default:
		tx.retire(b.ID)
		if t, ok := claimedToken(tx.Txn, b.Fingerprint); ok {
			tx.release(t)
		}
	}
	return AbortResult{}, nil
}

// endJoin removes a joining row and frees its token.
func (tx *transaction) endJoin(m *Member) {
	tx.dropMember(m, "")
	if t, ok := tokenTable.get(tx.Txn, primary, m.Token); ok && t.Ended == "" {
		tx.release(t)
	}
}

// dropMember removes the row of m with the rows that depend on it, and retires its ID. If another row takes its place, next
// is the ID of that row, which is not retired.
func (tx *transaction) dropMember(m *Member, next string) {
	tx.detachMember(m)
	tx.dropRelated(toMember, ruleInherit, m.ID)
	if m.ID != next {
		tx.retire(m.ID)
	}
}

// detachMember removes the row of m and the dependent rows that no successor inherits later.
func (tx *transaction) detachMember(m *Member) {
	memberTable.drop(tx, m)
	tx.leaveEntities(m.ID)
	tx.endReplicationsOn(m.ID)
	tx.dropRelated(toMember, ruleCascade, m.ID) // last, because ending a replication adds cleanups
}

// checkName rejects a name that belongs to a server with another fingerprint. replaced, if not empty, is the ID of the
// member that the server replaces.
func (tx *readTx) checkName(name, fingerprint, replaced string) error {
	m, ok := memberTable.get(tx.Txn, "name", name)
	switch {
	case !ok || m.Fingerprint == fingerprint:
		return nil
	case m.ID == replaced:
		return checkReplaced(m)
	}
	return nameTaken(name)
}

// checkFreeAddress does the same for an address. It does not use the index of addresses, which lacks the servers that
// join to replace a member: they may have that member's address.
func (tx *readTx) checkFreeAddress(address, fingerprint, replaced string) error {
	for _, m := range memberTable.list(tx.Txn, "number") {
		if m.Address == address && m.Fingerprint != fingerprint && m.ID != replaced {
			return api.Errorf(api.AddressTaken, "The cluster already has a member with address: %s", address)
		}
	}
	return nil
}

// replaceMember installs m, which is about to become active, as the successor of the member that it replaces. That
// member leaves in the same command. m inherits its roles, groups, configuration, failure domain and description, and
// the volumes and instances on the disks that m has recovered. created is m's state of the cluster's pools, and formerID
// is MemberActivate.FormerID.
func (tx *transaction) replaceMember(m *Member, created map[string]EntityMember, formerID string) error {
	replaced := m.Replacing
	if replaced == "" {
		return nil
	}
	m.Replacing = ""
	if err := tx.checkName(m.Name, m.Fingerprint, replaced); err != nil {
		return err
	}
	if err := tx.checkFreeAddress(m.Address, m.Fingerprint, replaced); err != nil {
		return err
	}
	old, ok := activeMember(tx.Txn, replaced)
	if !ok {
		return nil // removed meanwhile: then m is a new member of that name
	}
	if err := checkReplaced(old); err != nil {
		return err
	}
	if err := tx.checkLeave(old); err != nil {
		return err
	}
	old = old.Clone()
	old.Removal = nil // the member did not leave by itself, even if its removal had begun
	own := m.Config   // the mesh endpoint of its token
	m.Roles, m.Groups, m.Config = old.Roles, old.Groups, old.Config
	if len(own) > 0 {
		m.Config = collect.Merge(old.Config, own)
	}
	m.FailureDomain, m.Description = old.FailureDomain, old.Description
	tx.endMovesOf(old.ID)
	if err := tx.promoteLost(old.ID, created); err != nil {
		return err
	}
	tx.inheritInstances(old.ID, m.ID, created) // first: their profiles may name volumes
	tx.inheritVolumes(old.ID, m.ID, created)
	tx.inheritRows(old.ID, m.ID)
	tx.inheritReplicas(old.ID, m.ID, created)
	tx.removeMember(old)
	if formerID != old.ID { // otherwise the server has returned with the disk that has the key
		tx.exposeKey(old.Name)
	}
	return nil
}
