package state

import (
	"cmp"
	"maps"
	"slices"
)

// CloudInitIDKey holds the ID by which cloud-init recognizes an instance. With a new one it runs again.
const CloudInitIDKey = "volatile.cloud-init.instance-id"

// cloudInitInput is a hash of everything that cloud-init configures an instance from.
func (tx *readTx) cloudInitInput(i *Instance) string {
	all := expanded(tx.Txn, i)
	var data, nics []string
	for _, kind := range []string{"user-data", "vendor-data", "network-config"} {
		data = append(data, all.Config["cloud-init."+kind], all.Config["user."+kind])
	}
	for _, name := range slices.Sorted(maps.Keys(all.Devices)) {
		if device := all.Devices[name]; device["type"] == "nic" {
			nics = append(nics, cmp.Or(device["name"], i.Config["volatile."+name+".name"], name))
		}
	}
	slices.Sort(nics)
	return hashOf(i.Name, data, nics)
}

// withCloudInitID returns i or, if its cloudInitInput differs from before, a copy with a new ID. The ID is a UUID derived
// from the command, so that all members agree on it.
func (tx *readTx) withCloudInitID(i *Instance, before string) *Instance {
	if !tx.has(featureCloudInitID) || tx.cloudInitInput(i) == before {
		return i
	}
	h := hashOf(i.ID, i.Config[CloudInitIDKey], tx.cmd.Request)
	i = i.Clone()
	i.setConfig(map[string]string{CloudInitIDKey: h[:8] + "-" + h[8:12] + "-4" + h[13:16] + "-8" + h[17:20] + "-" + h[20:32]})
	return i
}
