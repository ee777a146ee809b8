package state

import (
	"cmp"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// BridgeOf returns the managed bridge that a device in a project is connected to, by network=NAME or by nictype=bridged
// parent=NAME. It returns nil for any other device.
func (v *View) BridgeOf(project string, device map[string]string) *Entity {
	return bridgeOf(v.txn, project, device)
}

func bridgeOf(txn *memdb.Txn, project string, device map[string]string) *Entity {
	var row *Entity
	var ok bool
	switch {
	case device["type"] != "nic":
	case device["network"] != "":
		row, ok = visibleEntity(txn, EntityNetwork, ownerOf(txn, project, ProjectFeatureNetworks), device["network"])
	case device["nictype"] == "bridged":
		row, ok = visibleEntity(txn, EntityNetwork, api.DefaultProject, device["parent"])
	}
	if !ok || row.Type != "bridge" {
		return nil
	}
	return row
}

// MACPattern returns the network.hwaddr_pattern of a project or, failing that, of the server; "" if neither is set.
func (v *View) MACPattern(project string) string {
	const key = "network.hwaddr_pattern"
	pattern := v.ConfigOf(key)[key]
	if p, ok := v.Project(project); ok {
		return cmp.Or(p.Config[key], pattern)
	}
	return pattern
}

// NetworkTypes returns a function that gives the type of a project's managed network, or "" if there is none.
func (v *View) NetworkTypes(project string) func(network string) string {
	return func(network string) string {
		if row, ok := v.Network(v.Owner(project, ProjectFeatureNetworks), network); ok {
			return row.Type
		}
		return ""
	}
}
