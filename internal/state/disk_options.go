package state

import (
	"maps"
	"slices"

	"incusd/api"
)

// newerDiskOptions are the options of disks that some members may not know.
var newerDiskOptions = []struct {
	name    string
	feature Feature
}{
	{api.BackupsExclude, FeatureDefaultBackups},
	{"security.setuid", FeatureSetuidOption},
}

// CheckDiskOptions rejects an option of a disk while a member would not know it.
func (v *View) CheckDiskOptions(devices map[string]api.ConfigMap) error {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		for _, option := range newerDiskOptions {
			if devices[name][option.name] != "" && !v.Has(option.feature) {
				return api.Errorf(api.UpgradeUnfinished, "A disk cannot have the option %q until all members are upgraded", option.name)
			}
		}
	}
	return nil
}
