package instances

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// keepSafeguards gives the restored row then the safeguards that i has now, from its own settings or from its profiles. A safeguard
// that the restored profiles do not provide becomes the instance's own.
//
// Earlier schedules and retentions could delete the replica or expire backups, so only the current ones count. An earlier protection
// or ACL that i lacks returns, together with the devices and the files that it has guarded.
func keepSafeguards(view *state.View, i, then *state.Instance) {
	then.Ephemeral = then.Ephemeral && i.Ephemeral // otherwise the next stop would delete a container that was made permanent
	config, devices := view.Expand(i)
	maps.DeleteFunc(then.Config, func(key, _ string) bool {
		return isSafeguardKey(key) && (config[key] != "" || !strings.HasPrefix(key, "security."))
	})
	inherited, restored := view.Expand(then)
	for key, value := range config {
		if isSafeguardKey(key) && (i.Config[key] != "" || inherited[key] != value) {
			then.Config[key] = value
		}
	}
	if excluded, _ := api.ParseBool(inherited[api.BackupsExclude]); excluded && config[api.BackupsExclude] == "" {
		then.Config[api.BackupsExclude] = "false" // a restored profile would end the backups
	}
	for name, nic := range restored {
		if current := currentNIC(devices, restored, name); current != nil {
			if guarded := withNICSafeguards(nic, current); !maps.Equal(guarded, nic) {
				collect.Put(&then.Devices, name, guarded)
			}
		}
	}
	for name, disk := range restored {
		excluded := devices[name][api.BackupsExclude]
		if disk["type"] == "disk" && disk["source"] == devices[name]["source"] && excluded != "" && excluded != disk[api.BackupsExclude] {
			collect.Put(&then.Devices, name, collect.Merge(disk, map[string]string{api.BackupsExclude: excluded}))
		}
	}
}

// currentNIC returns the NIC among the current devices that a restored device replaces: the one of its name, or else one on its network
// that the restore detaches. It returns nil if there is none.
func currentNIC(current, restored map[string]map[string]string, name string) map[string]string {
	nic := restored[name]
	if nic["type"] != "nic" {
		return nil
	}
	if current[name]["type"] == "nic" {
		return current[name]
	}
	network := func(nic map[string]string) string { return nic["network"] + nic["parent"] }
	for _, other := range slices.Sorted(maps.Keys(current)) {
		if current[other]["type"] == "nic" && restored[other]["type"] != "nic" && network(current[other]) == network(nic) {
			return current[other]
		}
	}
	return nil
}

// withNICSafeguards returns a copy of a restored NIC with the safeguards of the current one.
func withNICSafeguards(nic, current map[string]string) map[string]string {
	nic = maps.Clone(nic)
	if current[state.ACLsKey] != "" { // an earlier default action could allow what these ACLs reject
		maps.DeleteFunc(nic, func(key, _ string) bool { return strings.HasPrefix(key, state.ACLsKey) })
	}
	for key, value := range current {
		if isSafeguardOption(key) && value != "" {
			nic[key] = value
		}
	}
	return nic
}

// isSafeguardKey reports whether a key of an instance protects it, or says how it is snapshotted, backed up or replicated. Restores
// and refreshes keep these keys. api.BackupsBefore is none of them, because it names a program in the instance's files.
func isSafeguardKey(key string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(key, prefix) }
	return key != api.BackupsBefore &&
		slices.ContainsFunc([]string{"security.protection.", "snapshots.", "backups.", "replication."}, hasPrefix)
}

// isSafeguardOption is isSafeguardKey for the options of a NIC: its ACLs with their defaults, its address filters and its isolation.
func isSafeguardOption(key string) bool {
	filters := []string{"security.mac_filtering", "security.ipv4_filtering", "security.ipv6_filtering", "security.port_isolation"}
	return strings.HasPrefix(key, "security.acls") || slices.Contains(filters, key)
}
