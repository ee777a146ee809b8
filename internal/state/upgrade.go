package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// During a rolling upgrade, members of different builds apply the same log and must not diverge. So every behaviour
// that a later build introduces is enabled by one log entry, which records that all members support it.

const KindClusterUpgrade = "cluster.upgrade"

var upgradeCommands = []command{declare(KindClusterUpgrade, applyClusterUpgrade, requireAdmin)}

// ClusterUpgrade is the body of "cluster.upgrade": all members support that command version. It is rejected
// with Conflict if Members omits a member whose row has a lower version, and while a rollout holds the format. It is idempotent.
type ClusterUpgrade struct {
	Version int `json:"version"`
	// Members holds the IDs of the members whose build supports that version. A fenced member may be missing: if it
	// returns, it installs the current state, which only such a build can read.
	Members []string `json:"members"`
}

func applyClusterUpgrade(tx *transaction, b *ClusterUpgrade) (any, error) {
	if tx.view().HoldsFormat() {
		return nil, api.Errorf(api.Conflict, "A rollout holds the store format")
	}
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
	if featureBoundedResults.in(b.Version) {
		tx.trimResults() // members with command version 1 keep answers of any length
	}
	return nil, nil
}

// commandVersion returns the command version that every member must support. It is the lowest of all active members, so
// that all of them can apply what the leader proposes. It never decreases, because no server below it is admitted, and
// because an upgrade waits for servers that are joining.
func commandVersion(txn *memdb.Txn) int {
	lowest := 0
	for i, m := range membersIn(txn, MemberActive) {
		if i == 0 || m.CommandVersion < lowest {
			lowest = m.CommandVersion
		}
	}
	return lowest
}

// IsOutdated reports whether the store has a format before MinCommandVersion. Its members then run only Raft and membership.
func (v *View) IsOutdated() bool {
	return v.CommandVersion() > 0 && v.CommandVersion() < MinCommandVersion
}

// OutdatedError returns the refusal of a request to an outdated store.
func (v *View) OutdatedError() *api.Error {
	return api.Errorf(api.UpgradeUnfinished, "The cluster state has format %d, and services start only when all members run incusd 0.%d.0 or later",
		v.CommandVersion(), MinCommandVersion).WithHint("%s", UpgradeAdvice)
}

// UpgradeAdvice is the hint for a cluster with a member that is older than MinCommandVersion.
const UpgradeAdvice = "stop incusd on all members, and upgrade them together; or upgrade all of them to 0.5.0 first"

// membershipKinds are the commands that an outdated store accepts: those that keep its quorum, remove a member that will never be
// upgraded, and raise the format. A standalone server repeats "cluster.init" if it has started without knowing its log to be
// committed. Every release can decode them.
var membershipKinds = []string{
	KindLeaderElected, KindLeaderSweep, KindMemberLiveness, KindMemberRole, KindMemberStopping, KindMemberAddress, KindMemberReadmit,
	KindMemberLeave, KindMemberRemove, KindClusterUpgrade, KindClusterInit,
}

// CheckFormat fails with api.StoreTooNew if the cluster has a command version that this build lacks, as after a downgrade.
// The given member would then apply commands by outdated rules. A member that has left passes: its removal may be what has
// raised the version.
func (v *View) CheckFormat(member string) error {
	m, ok := v.Member(member)
	if !ok || m.State != MemberActive || m.CommandVersion <= CommandVersion {
		return nil
	}
	if needed := v.CommandVersion(); needed > CommandVersion {
		return api.FormatTooNew("the cluster state", uint64(needed))
	}
	return nil
}

// membersWithout returns the names of the active members that do not support a feature.
func membersWithout(txn *memdb.Txn, f Feature) []string {
	outdated := collect.Filter(membersIn(txn, MemberActive), func(m *Member) bool { return !m.Has(f) })
	return collect.Map(outdated, func(m *Member) string { return m.Name })
}
