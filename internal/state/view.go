package state

import (
	"slices"
	"strings"

	"incusd/api"

	"github.com/hashicorp/go-memdb"
)

// A View is an immutable snapshot of the tables after one entry. The records that it returns are shared: copy them
// before modifying them. It is safe for concurrent use.
type View struct {
	txn         *memdb.Txn
	db          *memdb.MemDB // the live tables
	index, term uint64
	marked      bool
	servers     []Server
	counts      counts
	logs        logs
	// changes is for ChangedEntities, and endpointChanges for ChangedEndpoints.
	changes, endpointChanges changes
	watches                  watches
}

// Index returns the index of the last applied entry; 0 if there is none.
func (v *View) Index() uint64 { return v.index }

// Term returns the term of the last applied entry; 0 if there is none.
func (v *View) Term() uint64 { return v.term }

// Cluster returns the row about the cluster itself; zero before "cluster.init".
func (v *View) Cluster() Cluster { return clusterOf(v.txn) }

// CommandVersion returns the command version that every member must support. A server with a lower version is not
// admitted. It is 0 before "cluster.init".
func (v *View) CommandVersion() int { return commandVersion(v.txn) }

// Member returns the member with that ID, whatever its state.
func (v *View) Member(id string) (*Member, bool) { return memberTable.get(v.txn, primary, id) }

// MemberByName returns the active member of that name.
func (v *View) MemberByName(name string) (*Member, bool) {
	m, ok := memberTable.get(v.txn, "name", name)
	if !ok || m.State != MemberActive {
		return nil, false
	}
	return m, true
}

// FindMember is like MemberByName, for a name that a user has given. It fails with api.MemberNotFound.
func (v *View) FindMember(name string) (*Member, error) {
	m, ok := v.MemberByName(name)
	if !ok {
		return nil, refuse(api.MemberNotFound)
	}
	return m, nil
}

// MemberByFingerprint returns the member with that certificate, whatever its state.
func (v *View) MemberByFingerprint(fp string) (*Member, bool) {
	return memberByFingerprint(v.txn, fp)
}

// Members returns the active members, by number.
func (v *View) Members() []*Member { return membersIn(v.txn, MemberActive) }

// Joining returns the members that are admitted and not active, by number.
func (v *View) Joining() []*Member { return membersIn(v.txn, MemberJoining) }

// Servers returns Raft's committed configuration, by ID.
func (v *View) Servers() []Server { return slices.Clone(v.servers) }

// IsVoter reports whether Raft's committed configuration gives id a vote.
func (v *View) IsVoter(id string) bool {
	return slices.Contains(v.servers, Server{ID: id, Voter: true})
}

// HasQuorumWithout reports whether the voters other than a member are a majority, counting those that isUp accepts.
func (v *View) HasQuorumWithout(member string, isUp func(id string) bool) bool {
	voters, remaining := 0, 0
	for _, s := range v.servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.ID != member && isUp(s.ID) {
			remaining++
		}
	}
	return remaining > voters/2
}

// Token returns the token whose secret has that hash, ended or not.
func (v *View) Token(hash string) (*Token, bool) { return tokenTable.get(v.txn, primary, hash) }

// TokenByOperation returns the token that is shown as that operation, ended or not.
func (v *View) TokenByOperation(op string) (*Token, bool) {
	return tokenTable.get(v.txn, "operation", op)
}

// TokenByName returns the token for that name that has not ended.
func (v *View) TokenByName(name string) (*Token, bool) { return tokenTable.get(v.txn, "name", name) }

// TokenByClaim returns the token that the server with that certificate claims, if the token has not ended. A view has
// no clock, so the claim or the token may have expired; see Token.ClaimHolds and Token.Expired.
func (v *View) TokenByClaim(fp string) (*Token, bool) { return claimedToken(v.txn, fp) }

// Tokens returns all tokens, including ended ones, ordered by their creation.
func (v *View) Tokens() []*Token {
	list := tokenTable.list(v.txn, primary)
	slices.SortStableFunc(list, func(a, b *Token) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return list
}

// Config returns a fresh copy of the cluster-wide configuration.
func (v *View) Config() map[string]string { return v.ConfigFrom("") }

// ConfigOf returns the given keys that are set. It does not read the others.
func (v *View) ConfigOf(keys ...string) map[string]string {
	out := make(map[string]string, len(keys))
	for _, key := range keys {
		if s, ok := configTable.get(v.txn, primary, key); ok {
			out[key] = s.Value
		}
	}
	return out
}

// ConfigFrom returns the keys that begin with prefix. It does not read the others.
func (v *View) ConfigFrom(prefix string) map[string]string {
	out := map[string]string{}
	for _, s := range configTable.withPrefix(v.txn, primary, prefix) {
		out[s.Key] = s.Value
	}
	return out
}

// ConfigHash is a SHA-256 of the cluster-wide configuration, in hex; see ConfigSet.Expect.
func (v *View) ConfigHash() string { return configHash(v.txn) }

// Certificate returns the trusted client certificate with that fingerprint.
func (v *View) Certificate(fp string) (*Certificate, bool) {
	return certificateTable.get(v.txn, primary, fp)
}

// Certificates returns the trusted client certificates, by fingerprint.
func (v *View) Certificates() []*Certificate { return v.CertificatesFrom("") }

// CertificatesFrom returns the trusted client certificates whose fingerprints begin with prefix.
func (v *View) CertificatesFrom(prefix string) []*Certificate {
	return certificateTable.withPrefix(v.txn, primary, prefix)
}

// sortedServers returns a sorted copy, so that equal configurations make equal snapshots.
func sortedServers(servers []Server) []Server {
	out := slices.Clone(servers)
	slices.SortFunc(out, func(a, b Server) int { return strings.Compare(a.ID, b.ID) })
	return out
}
