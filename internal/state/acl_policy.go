package state

import (
	"cmp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/aclrule"
)

// An ACLPolicy is the filter of one NIC. The zero value filters nothing.
type ACLPolicy struct {
	// ACLs has those of the NIC and of its network, by name, each once. The NIC is part of the subjects with these names.
	ACLs []*ACL
	// Ingress and Egress apply to the packets that no rule matches.
	Ingress, Egress ACLDefault
	// Project is the project of a confined NIC; see IsClosed.
	Project string
}

// An ACLDefault is the treatment of the packets of one direction that no rule matches.
type ACLDefault struct {
	// Action is aclrule.Allow, Drop or Reject.
	Action string
	Logged bool
}

// Filters reports whether the policy has ACLs to enforce. Defaults without an ACL have no effect.
func (p ACLPolicy) Filters() bool { return p.Ingress.Action != "" }

// AllowsEgress reports whether the NIC can open any connection.
func (p ACLPolicy) AllowsEgress() bool {
	return !p.Filters() || p.Egress.Action == aclrule.Allow || slices.ContainsFunc(p.ACLs, (*ACL).AllowsEgress)
}

// ACLPolicyOf returns the policy of a device of an instance in a project. A default of the NIC overrides that of its network.
//
// It fails for a NIC whose keys cannot be enforced or are forbidden, which an earlier release may have stored. Such a NIC must
// not be plugged. In case it is plugged already, the policy that is returned with the error drops everything.
func (v *View) ACLPolicyOf(project string, device map[string]string) (ACLPolicy, error) {
	tx := v.read()
	own, err := tx.nicACLs(project, device)
	bridge := bridgeOf(tx.Txn, project, device)
	var inherited []*ACL
	if err == nil && bridge != nil {
		inherited, err = tx.findACLs(bridge.Project, bridge.Config)
	}
	if err != nil {
		return ACLPolicy{Ingress: ACLDefault{Action: aclrule.Drop}, Egress: ACLDefault{Action: aclrule.Drop}}, err
	}
	confinedTo := keyIf(bridge != nil && v.IsClosed(project), project)
	acls := append(own, inherited...)
	if len(acls) == 0 {
		return ACLPolicy{Project: confinedTo}, nil
	}
	slices.SortFunc(acls, func(a, b *ACL) int { return strings.Compare(a.Name, b.Name) })
	defaultOf := func(direction aclrule.Direction) ACLDefault {
		action, logged := aclDefaultKeys(direction)
		isLogged, _ := api.ParseBool(cmp.Or(device[logged], bridge.Config[logged]))
		return ACLDefault{Action: cmp.Or(device[action], bridge.Config[action], aclrule.Reject), Logged: isLogged}
	}
	return ACLPolicy{
		ACLs: slices.Compact(acls), Ingress: defaultOf(aclrule.Ingress), Egress: defaultOf(aclrule.Egress), Project: confinedTo,
	}, nil
}

func aclDefaultKeys(direction aclrule.Direction) (action, logged string) {
	prefix := ACLsKey + ".default." + string(direction)
	return prefix + ".action", prefix + ".logged"
}
