package entities

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances/validate"
)

// CreateProfile creates a profile. It belongs to project, or to the default project if project has no profiles of its
// own.
func (s *Service) CreateProfile(ctx context.Context, project string, post api.ProfilesPost, by *api.EventRequestor) error {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return err
	}
	row := profileRow(view.Owner(project, state.ProjectFeatureProfiles), post.Name, post.ProfilePut)
	if err := view.Tenant(by).PermitProfileNames(project, nil, &row); err != nil {
		return err
	}
	if err := checkProfile(ctx, view, project, api.ProfilePut{}, post.ProfilePut); err != nil {
		return err
	}
	if err := view.Tenant(by).PermitProfile(project, nil, &row); err != nil {
		return err
	}
	return s.env.Propose(ctx, state.KindProfileCreate, state.ProfileCreate{Profile: row}, by)
}

func profileRow(project, name string, put api.ProfilePut) state.Profile {
	devices := collect.MapValues(state.RowDevices(put.Devices), set)
	return state.Profile{Project: project, Name: name, Description: put.Description, Config: set(put.Config), Devices: devices}
}

// set returns a configuration without the keys whose value is empty.
func set(config map[string]string) map[string]string {
	out := maps.Clone(config)
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	return out
}

// UpdateProfile changes a profile; see UpdatePool. try gets the new row once that has passed all checks, and can still refuse it.
func (s *Service) UpdateProfile(ctx context.Context, project, name string, change func(api.Profile) (api.ProfilePut, error),
	try func(*raftstore.View, *state.Profile) error, by *api.EventRequestor,
) error {
	return s.env.Modify(ctx, func(view *raftstore.View) error {
		row, ok := view.Profile(view.Owner(project, state.ProjectFeatureProfiles), name)
		if !ok {
			return api.Errorf(api.NotFound, "Failed to retrieve profile %q: Profile not found", name)
		}
		now := ShowProfile(row) // a copy of its own, since change may modify what it gets
		put, err := change(ShowProfile(row))
		if err != nil {
			return err
		}
		body := state.ProfileUpdate{Profile: profileRow(row.Project, name, put), Expect: row.Hash()}
		if err := view.Tenant(by).PermitProfileNames(project, row, &body.Profile); err != nil {
			return err
		}
		if err := checkProfile(ctx, view, row.Project, now.ProfilePut, put); err != nil {
			return err
		}
		if err := checkUsersCredentials(view, row, put.Config); err != nil {
			return err
		}
		if err := view.Tenant(by).PermitProfile(project, row, &body.Profile); err != nil {
			return err
		}
		if err := validate.ProfileChange(view.View, row, &body.Profile); err != nil {
			return err
		}
		if err := view.CheckProfileUpdate(body, by); err != nil { // no container may get a forbidden device, even briefly
			return controller.MarkStale(err)
		}
		if err := try(view, &body.Profile); err != nil {
			return err
		}
		return controller.MarkStale(s.env.Propose(ctx, state.KindProfileUpdate, body, by))
	})
}

// checkUsersCredentials refuses a profile's new configuration if an instance would get two values for a systemd credential.
func checkUsersCredentials(view *raftstore.View, p *state.Profile, config map[string]string) error {
	addsCredential := func(key string) bool { return strings.HasPrefix(key, "systemd.credential") && p.Config[key] == "" }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(config)), addsCredential) {
		return nil
	}
	for _, i := range view.Instances("") {
		if !slices.Contains(i.Profiles, p.Name) || view.Owner(i.Project, state.ProjectFeatureProfiles) != p.Project {
			continue
		}
		without := *i
		without.Profiles = slices.DeleteFunc(slices.Clone(i.Profiles), func(name string) bool { return name == p.Name })
		before, _ := view.Expand(i)
		others, _ := view.Expand(&without)
		if err := schema.CheckCredentials(before, collect.Merge(config, others)); err != nil {
			return fmt.Errorf("an instance of the profile has the other key: %w", err)
		}
	}
	return nil
}

// RenameProfile gives a profile another name.
func (s *Service) RenameProfile(ctx context.Context, project, name, newName string, by *api.EventRequestor) error {
	owner, err := s.owner(ctx, project, state.ProjectFeatureProfiles)
	if err != nil {
		return err
	}
	return s.env.Propose(ctx, state.KindProfileRename, state.ProfileRename{Project: owner, Name: name, NewName: newName}, by)
}

// DeleteProfile removes a profile.
func (s *Service) DeleteProfile(ctx context.Context, project, name string, by *api.EventRequestor) error {
	owner, err := s.owner(ctx, project, state.ProjectFeatureProfiles)
	if err != nil {
		return err
	}
	return s.env.Propose(ctx, state.KindProfileDelete, state.ProfileDelete{Project: owner, Name: name}, by)
}

func (s *Service) owner(ctx context.Context, project, feature string) (string, error) {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return "", err
	}
	return view.Owner(project, feature), nil
}

// checkProfile checks the keys and values that a change of a project's profile sets.
func checkProfile(ctx context.Context, view *raftstore.View, project string, before, after api.ProfilePut) error {
	if err := schema.CheckProfile(before.Config, after.Config); err != nil {
		return err
	}
	if err := schema.CheckMemoryLimit(before.Config, after.Config); err != nil {
		return err
	}
	if err := schema.CheckOneLineVariables(before.Config, after.Config); err != nil {
		return err
	}
	if err := view.CheckBackupKeys(before.Config, after.Config, false); err != nil {
		return err
	}
	if err := view.CheckDiskOptions(after.Devices); err != nil {
		return err
	}
	if err := schema.CheckDevices(before.Devices, after.Devices, view.NetworkTypes(project)); err != nil {
		return err
	}
	support.Warn(ctx, schema.InstanceWarnings(before, after, view.NetworkTypes(project), view.PoolDriver))
	return checkProfileNICs(view, project, before.Devices, after.Devices)
}
