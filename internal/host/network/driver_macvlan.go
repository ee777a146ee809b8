package network

// macvlanDriver gives each NIC a macvlan interface on the parent.
type macvlanDriver struct{ parentDriver }

func (macvlanDriver) attachment(n Network) Attachment {
	if n.Config["vlan"] != "" {
		return Attachment{Unsupported: "interfaces on a macvlan network with a VLAN"}
	}
	return Attachment{Kind: "macvlan", Parent: n.Config["parent"]}
}
