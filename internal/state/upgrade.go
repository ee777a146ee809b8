package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// While a cluster is upgraded, members of several builds apply the same log, and must stay equal. So everything that
// a later build has introduced begins with one entry of that log: the one that says that all members know it.

// ClusterUpgrade is the body of "cluster.upgrade", version 1: all members know that command version. It is refused
// with Conflict if a member that is not known to know it is missing in Members. It is harmless when repeated.
type ClusterUpgrade struct {
	Version int `json:"version"`
	// Members has the IDs of the members whose build knows that version. A member that was shut out by a recovery may
	// be missing: if it comes back, it takes over the present state, which only such a build can read.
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
		tx.boundAnswers() // members with command version 1 keep answers of any length
	}
	return nil, nil
}

// neededVersion returns the command version that every member must know. It is the lowest of all active members, so
// that all of them can apply what the leader proposes. It never goes down, because no server below it is admitted,
// and because an upgrade waits for servers that are joining.
func neededVersion(txn *memdb.Txn) int {
	needed := 0
	for i, m := range membersIn(txn, MemberActive) {
		if i == 0 || m.CommandVersion < needed {
			needed = m.CommandVersion
		}
	}
	return needed
}

// knows reports whether every member knows that command version. A rule that came after the first version is followed
// only if so. The answer stays the same during a command, even if the command changes who the members are.
func (tx *transaction) knows(version int) bool { return tx.needed >= version }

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
