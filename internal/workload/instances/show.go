package instances

import (
	"cmp"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// unknownState is shown for an instance whose owner does not answer.
var unknownState = api.InstanceState{Status: api.ErrorStatus.String(), StatusCode: api.ErrorStatus}

// Show returns an instance as clients see it. now is nil if its state is not known.
func Show(view *state.View, i *state.Instance, now *api.InstanceState) api.Instance {
	now = cmp.Or(now, &unknownState)
	config, all := view.Expand(i)
	out := api.Instance{
		InstancePut: api.InstancePut{
			Architecture: i.Architecture, Config: state.WithoutEmpty(i.Config), Devices: state.APIDevices(i.Devices), Ephemeral: i.Ephemeral,
			Profiles: append([]string{}, i.Profiles...), Description: i.Description,
		},
		CreatedAt: i.CreatedAt, LastUsedAt: i.LastUsedAt, ExpandedConfig: config, ExpandedDevices: state.APIDevices(all),
		Name: i.Name, Status: now.Status, StatusCode: now.StatusCode, Location: locationOf(view, i), Type: api.InstanceContainer, Project: i.Project,
	}
	if i.LastUsedAt.IsZero() {
		out.LastUsedAt = time.Unix(0, 0).UTC()
	}
	return out
}

func locationOf(view *state.View, i *state.Instance) string {
	if name := view.MemberName(i.MemberID); name != "" && view.Cluster().Enabled {
		return name
	}
	return "none"
}

// ShowSummary returns what the default columns of incus list show of an instance.
func ShowSummary(view *state.View, i *state.Instance, now *api.InstanceState) api.InstanceFull {
	now = cmp.Or(now, &unknownState)
	out := api.Instance{
		Name: i.Name, Status: now.Status, StatusCode: now.StatusCode, Location: locationOf(view, i), Type: api.InstanceContainer, Project: i.Project,
	}
	out.Ephemeral = i.Ephemeral
	if api.IsApplication(i.Config) {
		out.Config = api.ConfigMap{api.ApplicationKey: "true"}
	}
	return api.InstanceFull{Instance: out, State: now, SnapshotCount: view.SnapshotCount(i.ID)}
}

// ShowFull returns an instance with its state.
func ShowFull(view *state.View, i *state.Instance, now *api.InstanceState) api.InstanceFull {
	if now == nil {
		now = new(unknownState)
		now.Outage = view.MemberOutage(i)
	}
	return api.InstanceFull{Instance: Show(view, i, now), State: now}
}
