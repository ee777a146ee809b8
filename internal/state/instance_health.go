package state

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

// Types of warnings that the owner of an instance raises and resolves. The leader resolves those that View.WantsRunningOn rejects.
const (
	WarnUnhealthy = "Instance unhealthy"
	WarnRestarts  = "Instance restarted automatically"
)

// WantsRunningOn reports whether an instance should be running on a member.
func (v *View) WantsRunningOn(instance, member string) bool {
	i, ok := v.Instance(instance)
	return ok && i.Running && i.MemberID == member
}

// CheckHealthKeys rejects a change of the keys healthcheck.* while a member would ignore them.
func (v *View) CheckHealthKeys(before, after map[string]string) error {
	if v.Has(FeatureHealthChecks) {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(after)) {
		if strings.HasPrefix(key, "healthcheck.") && after[key] != "" && after[key] != before[key] {
			return api.Errorf(api.UpgradeUnfinished, "The key %q cannot be set until all members are upgraded", key)
		}
	}
	return nil
}
