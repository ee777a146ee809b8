package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A witness is a member that only takes part in Raft; every other member is a host. A witness has no part in any entity,
// and no images or instances. Its join token makes it one, for as long as it is a member. A cluster always has a host.

// Hosts returns the active members that are not witnesses, by number.
func (v *View) Hosts() []*Member { return activeHosts(v.txn) }

func activeHosts(txn *memdb.Txn) []*Member {
	return slices.DeleteFunc(membersIn(txn, MemberActive), func(m *Member) bool { return m.Witness })
}

// IsWitness reports whether the member with that ID, active or joining, is a witness.
func (v *View) IsWitness(id string) bool {
	m, ok := v.Member(id)
	return ok && m.Witness
}

// FindHost is like FindMember, but fails with api.MemberWitness for a witness.
func (v *View) FindHost(name string) (*Member, error) {
	m, err := v.FindMember(name)
	if err != nil {
		return nil, err
	}
	return m, m.CheckHost()
}

// CheckHost fails with api.MemberWitness if m is a witness.
func (m *Member) CheckHost() error {
	if !m.Witness {
		return nil
	}
	return api.Errorf(api.MemberWitness, "Cluster member %q is a witness: it has no instances, storage pools, networks or images", m.Name).
		WithHint("choose a member that incus cluster list shows without the role witness")
}

// checkRemainingHosts rejects the removal of m if only witnesses would remain of others.
func checkRemainingHosts(m *Member, others []*Member) error {
	witness := slices.IndexFunc(others, func(o *Member) bool { return o.Witness })
	if m.Witness || witness < 0 || slices.ContainsFunc(others, func(o *Member) bool { return !o.Witness && o.Removal == nil }) {
		return nil
	}
	return api.Errorf(api.LastMember, "Member %q cannot be removed: only witnesses would remain", m.Name).
		WithHint("add another server first, replace this one if it is lost (incus cluster replace %s), or remove the witness (incus cluster remove %s)", m.Name, others[witness].Name)
}

// checkWitnessUpdate rejects the settings that contradict the purpose of a witness.
func checkWitnessUpdate(m *Member, b *MemberUpdate) error {
	switch {
	case !m.Witness:
		return nil
	case slices.Contains(b.Roles, api.RoleDatabaseClient):
		return api.Errorf(api.MemberWitness, "The witness %q cannot have the role %s, which never votes", m.Name, api.RoleDatabaseClient).
			WithHint("remove the witness instead: incus cluster remove %s", m.Name)
	case b.Config["scheduler.instance"] != "":
		return api.Errorf(api.MemberWitness, "The key scheduler.instance has no effect on the witness %q", m.Name).
			WithHint("to run instances on that server, remove it from the cluster and add it without --witness")
	}
	return nil
}

// errRestoreWitness rejects a restore that would make a witness the only member.
func errRestoreWitness(name string) error {
	return api.Errorf(api.MemberWitness, "Member %q is a witness in the backup, and cannot be the only member of the restored cluster",
		name).
		WithHint("restore on another member's server, or as an ordinary member with a new name: --name NAME")
}
