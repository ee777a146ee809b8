package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// During a rolling upgrade, members of different builds apply the same log and must not diverge. So every behaviour
// that a later build introduces is enabled by one log entry, which records that all members support it.

// ClusterUpgrade is the body of "cluster.upgrade", version 1: all members support that command version. It is rejected
// with Conflict if Members omits a member whose row has a lower version. It is idempotent.
type ClusterUpgrade struct {
	Version int `json:"version"`
	// Members holds the IDs of the members whose build supports that version. A fenced member may be missing: if it
	// returns, it installs the current state, which only such a build can read.
	Members []string `json:"members"`
}

func applyClusterUpgrade(tx *transaction, b *ClusterUpgrade) (any, error) {
	behind := slices.DeleteFunc(memberTable.list(tx.Txn, "number"), func(m *Member) bool { return m.CommandVersion >= b.Version })
	for _, m := range behind {
		if m.Fenced == 0 && !slices.Contains(b.Members, m.ID) {
			return nil, api.Errorf(api.Conflict, "Member %q is not known to run a build with command version %d", m.Name, b.Version)
		}
	}
	for _, m := range behind {
		m = m.Clone()
		m.CommandVersion = b.Version
		memberTable.put(tx, m)
	}
	if b.Version >= 2 {
		tx.trimResults() // members with command version 1 keep answers of any length
	}
	return nil, nil
}

// neededVersion returns the command version that every member must support. It is the lowest of all active members, so
// that all of them can apply what the leader proposes. It never decreases, because no server below it is admitted, and
// because an upgrade waits for servers that are joining.
func neededVersion(txn *memdb.Txn) int {
	needed := 0
	for i, m := range membersIn(txn, MemberActive) {
		if i == 0 || m.CommandVersion < needed {
			needed = m.CommandVersion
		}
	}
	return needed
}

// supports reports whether every member supports that command version. A rule introduced after the first version
// applies only if so. The result is constant during a command, even if the command changes the membership.
func (tx *transaction) supports(version int) bool { return tx.needed >= version }

// olderThan returns the names of the active members that do not know a command version.
func olderThan(txn *memdb.Txn, version int) []string {
	var names []string
	for _, m := range membersIn(txn, MemberActive) {
		if m.CommandVersion < version {
			names = append(names, m.Name)
		}
	}
	return names
}
