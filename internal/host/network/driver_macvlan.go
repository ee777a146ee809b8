package network

import "incusd/internal/config/support"

var macvlanKeys = map[string]rule{"parent": interfaceName, "mtu": mtu, "vlan": vlan, "gvrp": boolean}

var macvlanGaps = map[string]support.Gap{
	"vlan": {Reason: "VLANs on macvlan networks are not supported", BlocksStart: true},
	"gvrp": {Reason: "VLANs on macvlan networks are not supported"},
}

// macvlanDriver gives each NIC a macvlan interface on the parent.
type macvlanDriver struct{ parentDriver }

func (macvlanDriver) attachment(n Network) Attachment {
	if n.Config["vlan"] != "" {
		return Attachment{Unsupported: "interfaces on a macvlan network with a VLAN"}
	}
	return Attachment{Kind: "macvlan", Parent: n.Config["parent"]}
}
