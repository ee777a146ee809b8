package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// describe returns the request for an instance, which need not have a row. group is the targeted cluster group, or "".
func describe(view *state.View, i *state.Instance, group string) (Request, error) {
	allowed, err := allowedGroups(view, i.Project, group)
	if err != nil {
		return Request{}, err
	}
	config, devices := view.Expand(i)
	req := Request{
		Project: i.Project, Name: i.Name, Group: config[state.PlacementGroupKey], ClusterGroup: group, AllowedGroups: allowed,
		Devices: devices, MemoryLimit: parseMemoryLimit(config["limits.memory"]), Disk: map[string]int64{}, DiskLimit: map[string]int64{},
	}
	req.Architecture, _ = api.Architecture(i.Architecture) // the chosen member refuses an unknown one
	if _, root := state.RootDisk(devices); root["pool"] != "" {
		req.Disk[root["pool"]] = 0
		req.DiskLimit[root["pool"]], _ = api.ParseSize(root["size"])
	}
	return req, nil
}

// parseMemoryLimit returns no limit for an invalid value. It caps the others, so that sums cannot overflow.
func parseMemoryLimit(text string) MemoryLimit {
	if text == "" {
		return MemoryLimit{}
	}
	if digits, ok := strings.CutSuffix(text, "%"); ok {
		percent, _ := strconv.ParseInt(digits, 10, 64)
		return MemoryLimit{Percent: min(max(percent, 0), 100)}
	}
	size, _ := api.ParseSize(text)
	return MemoryLimit{Bytes: min(size, 1<<45)}
}

// A dependency is a pool or network that a device needs on its member.
type dependency struct {
	kind string
	row  *state.Entity
}

func dependencies(view *state.View, req *Request) (all []dependency) {
	for _, name := range slices.Sorted(maps.Keys(req.Devices)) {
		device := req.Devices[name]
		if pool, ok := view.Pool(device["pool"]); ok {
			all = append(all, dependency{"storage pool", pool})
		}
		networkName := cmp.Or(device["network"], device["parent"])
		if network, ok := view.Network(view.Owner(req.Project, state.ProjectFeatureNetworks), networkName); ok {
			all = append(all, dependency{"network", network})
		}
	}
	return all
}

// unusable returns which of the dependencies a member has reported as broken; "" if none.
func unusable(all []dependency, member string) string {
	for _, d := range all {
		if status := d.row.Members[member].Status; status == state.EntityErrored || status == state.EntityUnavailable {
			return fmt.Sprintf("%s %q is %s", d.kind, d.row.Name, strings.ToLower(string(status)))
		}
	}
	return ""
}

// missingVolume returns which custom volume of a new instance is not on a member; "" if none.
func missingVolume(view *state.View, req *Request, member string) string {
	for _, name := range slices.Sorted(maps.Keys(req.Devices)) {
		if device := req.Devices[name]; state.IsVolumeDevice(device) && !spec.IsOptional(device) {
			if _, err := view.VolumeFor(&state.Instance{Project: req.Project, MemberID: member}, device); err != nil {
				return fmt.Sprintf("the volume of device %q is not on it", name)
			}
		}
	}
	return ""
}

// withProfiles returns an instance with the settings of its profiles, because the member that checks it may have older ones.
func withProfiles(view *state.View, i *state.Instance) *state.Instance {
	expanded := i.Clone()
	expanded.Config, expanded.Devices = view.Expand(i)
	expanded.Profiles = nil
	return expanded
}
