package aclrule

import "incusd/internal/config/keys"

// NetworkKeys and NICKeys are the keys that attach ACLs.
var (
	NetworkKeys = keysOf("Network ACLs of all NICs on the network", Reject, "false")
	NICKeys     = keysOf("Network ACLs of the NIC, in addition to its network's", "(the network's)", "(the network's)")
)

func keysOf(description, action, logged string) keys.Table {
	names := keys.StrictList("list of names", keys.Checked("name", ValidateName))
	table := keys.Table{keys.New("security.acls", names, "", description+"; see [ACLs](../how-to/acls.md)")}
	for _, direction := range []string{string(Egress), string(Ingress)} {
		prefix := "security.acls.default." + direction
		table = append(table,
			keys.New(prefix+".action", keys.OneOf(Allow, Reject, Drop), action,
				"Action for "+direction+" traffic that no rule of the ACLs matches"),
			keys.New(prefix+".logged", keys.Bool, logged, "Whether to log "+direction+" traffic that no rule of the ACLs matches"))
	}
	return table
}
