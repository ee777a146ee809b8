package adapt

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/instances/validate"
)

// maxListed bounds the objects that an error names.
const maxListed = 50

// Check refuses an invalid or taken name. It lists all profiles, pools, networks and volumes that the instance needs and the
// project lacks, in an error with the reason api.NotFound. The needs of a snapshot are checked when it is restored.
func (t *Target) Check() error {
	missing := t.missing(t.current())
	nameErr := validate.Name(t.view, t.project, t.archive.Instance.Name)
	if len(missing) == 0 {
		return nameErr
	}
	slices.Sort(missing)
	missing = slices.Compact(missing)
	if len(missing) > maxListed {
		missing = append(missing[:maxListed], fmt.Sprintf("and %d more", len(missing)-maxListed))
	}
	message := fmt.Sprintf("The instance needs objects that were not found in project %q: %s", t.project, strings.Join(missing, ", "))
	if nameErr != nil {
		message += ". " + nameErr.Error()
	}
	hint := "create or import them first"
	if slices.ContainsFunc(missing, func(text string) bool { return strings.HasPrefix(text, "storage volume") }) {
		hint += " (a volume has its own archive: incus storage volume import POOL FILE)"
	}
	return api.Errorf(api.NotFound, "%s", message).
		WithHint("%s; or choose others with --storage POOL and -d DEVICE,KEY=VALUE, or remove a device with -d DEVICE,type=none", hint)
}

// missing lists the objects that some settings need.
func (t *Target) missing(put api.InstancePut) (missing []string) {
	add := func(kind, name string) { missing = append(missing, fmt.Sprintf("%s %.80q", kind, name)) }
	for _, name := range put.Profiles {
		if _, ok := t.view.Profile(t.view.Owner(t.project, state.ProjectFeatureProfiles), name); !ok {
			add("profile", name)
		}
	}
	i := t.row(put)
	_, devices := t.view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		switch device := devices[name]; {
		case device["type"] == "nic" && device["network"] != "":
			if t.view.NetworkTypes(t.project)(device["network"]) == "" {
				add("network", device["network"])
			}
		case device["type"] != "disk" || device["pool"] == "":
		case t.view.PoolDriver(device["pool"]) == "":
			add("storage pool", device["pool"])
		case state.IsVolumeDevice(device):
			required, known := api.ParseBool(device["required"])
			if _, err := t.view.VolumeFor(i, device); (required || !known) && err != nil && api.AsError(err).Reason == api.NotFound {
				volume, _ := state.SplitVolume(device["source"])
				add("storage volume", device["pool"]+"/"+volume)
			}
		}
	}
	return missing
}
