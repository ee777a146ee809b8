package state

import "maps"

// Only a start shows whether a container can start with some keys, so a holder's readiness says nothing about them. A container
// whose last start had other values does not count as protected. Its lease stays armed, because an attempt to take over is no worse
// than none.

// startTestedKeys take effect at a start, and are validated only by LXC or the kernel. An entry with a trailing dot is a prefix.
var startTestedKeys = []string{"limits.kernel.", "linux.sysctl.", "raw.apparmor", "raw.idmap", "raw.lxc", "raw.seccomp", "security.syscalls."}

// startTestedHash identifies the startTestedKeys of an instance and its profiles. It is "" if none is set.
func (v *View) startTestedHash(i *Instance) string {
	config, _ := v.Expand(i)
	config = WithoutEmpty(config)
	maps.DeleteFunc(config, func(key, _ string) bool { return !matchesKey(startTestedKeys, key) })
	if len(config) == 0 {
		return ""
	}
	return hashOf(config)[:16]
}

// hasUntestedKeys reports whether an instance has startTestedKeys, and other ones than at its last start.
func (v *View) hasUntestedKeys(i *Instance) bool {
	hash := v.startTestedHash(i)
	return v.Has(FeatureTestedKeys) && hash != "" && hash != i.TestedKeys
}

// keepKeysTested records the present keys of the running containers as tested. Their starts were not recorded, and an
// upgrade must not end their protection.
func (tx *transaction) keepKeysTested() {
	for _, i := range instanceTable.list(tx.Txn, primary) {
		if hash := tx.view().startTestedHash(i); i.Running && hash != "" {
			i = i.Clone()
			i.TestedKeys = hash
			instanceTable.put(tx, i)
		}
	}
}
