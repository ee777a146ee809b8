package recovery

import (
	"fmt"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// CheckEdit returns why an edited list of members cannot be accepted; nil if it can. Its messages are those of Incus.
func CheckEdit(old, edited []api.ClusterDatabaseMember) error {
	switch {
	case len(edited) == 0:
		return invalid("Removing cluster members is not supported").
			WithHint("the list is empty; provide the output of incusd cluster show, with the new addresses, on standard input or in the editor")
	case len(edited) < len(old):
		return invalid("Removing cluster members is not supported").
			WithHint("include all members that incusd cluster show lists; to remove one, run incus cluster remove on a running cluster")
	case len(edited) > len(old):
		return invalid("Adding cluster members is not supported")
	}
	voters, rolesChanged := 0, false
	for i, before := range old {
		after := edited[i]
		switch {
		case after.ID != before.ID:
			return invalid("Changing cluster member ID is not supported")
		case after.Name != before.Name:
			return invalid("Changing cluster member name is not supported")
		case after.Role != state.RoleVoter && after.Role != state.RoleStandby && after.Role != state.RoleSpare:
			return invalid("unknown raft role: %q", after.Role)
		case before.Role == state.RoleSpare && after.Role == state.RoleVoter:
			return invalid("A %q cluster member cannot become a %q", state.RoleSpare, state.RoleVoter)
		}
		if after.Role == state.RoleVoter {
			voters++
		}
		rolesChanged = rolesChanged || after.Role != before.Role
	}
	const hint = "roles cannot be edited; if a majority of the voters is permanently lost, run this on the most up-to-date member: incusd cluster recover-from-quorum-loss"
	switch {
	case !rolesChanged:
		return checkAddresses(edited)
	case voters == 0:
		return invalid("At least one member must be a %q", state.RoleVoter).WithHint(hint)
	case voters < 2 && len(edited) > 2:
		return invalid("Number of %q must be 2 or more", state.RoleVoter).WithHint(hint)
	}
	return invalid("Roles cannot be edited: the cluster assigns them automatically once it has a quorum").WithHint(hint)
}

func checkAddresses(edited []api.ClusterDatabaseMember) error {
	owner := make(map[string]string, len(edited))
	for i, m := range edited {
		var err error
		if edited[i].Address, err = checkAddress(m.Name, m.Address); err != nil {
			return err
		}
		if other, taken := owner[edited[i].Address]; taken {
			return api.Errorf(api.AddressTaken, "Members %q and %q have the same address %s", other, m.Name, edited[i].Address)
		}
		owner[edited[i].Address] = m.Name
	}
	return nil
}

// checkAddressCycle refuses an edit in which members exchange their addresses. Each member announces its own new
// address, and the cluster accepts it only when no other member has it any more. members and edited have the same
// order.
func checkAddressCycle(members []*state.Member, edited []api.ClusterDatabaseMember) error {
	owner := make(map[string]int, len(members))
	for i, m := range members {
		owner[m.Address] = i
	}
	for i, m := range members {
		var cycle []string
		at, ok := i, edited[i].Address != m.Address
		for ok && len(cycle) < len(members) {
			cycle = append(cycle, members[at].Name)
			if edited[at].Address == m.Address {
				return api.Errorf(api.AddressTaken, "Members %s swap their addresses: none can move until another has released its address", list(cycle)).
					WithHint("use a temporary port for %s; when the cluster is running, run on %s: incus admin cluster set-address %s", m.Name, m.Name, edited[i].Address)
			}
			at, ok = owner[edited[at].Address]
		}
	}
	return nil
}

// checkAddress checks a member's address and makes it canonical.
func checkAddress(name, address string) (string, error) {
	if address == "" || config.IsWildcard(address) {
		return "", api.Errorf(api.AddressInvalid, "Member %q needs an address that others can reach, not %q", name, address)
	}
	address = config.CanonicalAddress(address, config.DefaultPort)
	if err := config.ValidateListenAddress(address, config.AddressOptions{AllowDNS: true}); err != nil {
		return "", api.Errorf(api.AddressInvalid, "Member %q: %v", name, err)
	}
	return address, nil
}

func invalid(format string, args ...any) *api.Error {
	return api.Errorf(api.BadRequest, format, args...)
}

// Edit saves new addresses of members, and this server's own one in its configuration. They take effect when the
// daemon starts again: each member calls the others at their new addresses, and announces its own. Every
// member must get the same list.
func (s *Server) Edit(edited []api.ClusterDatabaseMember) error {
	view := s.copy.Tables.View()
	if !view.Cluster().Enabled {
		return api.Errorf(api.NotClustered, "Can't edit cluster configuration as server isn't clustered (missing \"cluster.https_address\" config)")
	}
	if err := CheckEdit(s.Database().Members, edited); err != nil {
		return err
	}
	if err := checkAddressCycle(view.Members(), edited); err != nil {
		return err
	}
	moved := make(map[string]localstore.Move)
	set := make(map[string]string)
	for i, m := range view.Members() {
		if m.ID == s.database.ID {
			set = config.MovedAddresses(s.local.Config(), m.Address, edited[i].Address)
		}
		if edited[i].Address != m.Address {
			moved[m.ID] = localstore.Move{From: m.Address, To: edited[i].Address}
		}
	}
	if err := s.local.SetMoved(moved, set); err != nil {
		return fmt.Errorf("save the addresses: %w", err)
	}
	return nil
}

// SetAddress saves a new address of this member alone. When the daemon starts again, it announces the address. The other
// members must be able to reach the new address by then.
func (s *Server) SetAddress(address string) error {
	view := s.copy.Tables.View()
	m, ok := view.Member(s.database.ID)
	if !ok || !view.Cluster().Enabled {
		return notClustered()
	}
	address, err := checkAddress(m.Name, address)
	if err != nil {
		return err
	}
	if err := s.local.SetConfig(config.MovedAddresses(s.local.Config(), m.Address, address)); err != nil {
		return fmt.Errorf("save the address: %w", err)
	}
	return nil
}
