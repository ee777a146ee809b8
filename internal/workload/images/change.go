package images

import (
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Update changes the writable part of an image. change receives the current image, and may return an error. fingerprint
// may be a prefix.
func (s *Service) Update(ctx context.Context, project, fingerprint string, change func(api.Image) (api.ImagePut, error), by *api.EventRequestor) error {
	return s.update(ctx, project, fingerprint, change, nil, by)
}

// update implements Update. If claim is not nil, the image was explicitly requested, and is no longer merely cached.
func (s *Service) update(ctx context.Context, project, fingerprint string, change func(api.Image) (api.ImagePut, error), claim *Wanted, by *api.EventRequestor) error {
	return s.cfg.Modify(ctx, func(view *raftstore.View) error {
		row, err := Find(view, project, fingerprint)
		if err != nil {
			return err
		}
		put, err := change(Show(view, row, project))
		if err != nil {
			return err
		}
		body := state.ImageUpdate{
			Project: row.Project, Fingerprint: row.Fingerprint, Public: put.Public, AutoUpdate: put.AutoUpdate,
			Properties: map[string]string{}, Profiles: put.Profiles, ExpiresAt: put.ExpiresAt, Expect: row.Hash(),
		}
		if claim != nil {
			body.Keep = true
			if row.Source == nil && claim.AutoUpdate {
				body.Source = claim.source
			}
		}
		for key, value := range put.Properties {
			if value != "" {
				body.Properties[key] = value
			}
		}
		if put.ExpiresAt.IsZero() {
			body.ExpiresAt = row.ExpiresAt
		}
		if put.Profiles == nil {
			body.Profiles = []string{api.DefaultProfile}
		}
		if view.HasOwnImageProfiles(project, row.Project) {
			if !slices.Equal(body.Profiles, view.ImageProfiles(row, project)) {
				body.ProjectProfiles = map[string][]string{project: body.Profiles}
			}
			body.Profiles = row.Profiles
		}
		return controller.MarkStale(s.cfg.Propose(ctx, state.KindImageUpdate, body, by))
	})
}

// Delete deletes an image of a project, with its aliases. The files go when no project has the image any more.
func (s *Service) Delete(ctx context.Context, project, fingerprint string, by *api.EventRequestor) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	row, err := Find(view, project, fingerprint)
	if err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageDelete, state.ImageDelete{Project: row.Project, Fingerprint: row.Fingerprint}, by)
}

// CreateAlias gives an image a name.
func (s *Service) CreateAlias(ctx context.Context, project string, alias api.ImageAliasesPost, by *api.EventRequestor) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	row, err := Find(view, project, alias.Target)
	if err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageAliasCreate, state.ImageAliasCreate{Alias: state.ImageAlias{
		Project: row.Project, Name: alias.Name, Description: alias.Description, Fingerprint: row.Fingerprint,
	}}, by)
}

// UpdateAlias changes an alias; see Update.
func (s *Service) UpdateAlias(ctx context.Context, project, name string, change func(api.ImageAliasesEntry) (api.ImageAliasesEntryPut, error), by *api.EventRequestor) error {
	return s.cfg.Modify(ctx, func(view *raftstore.View) error {
		alias, err := FindAlias(view, project, name)
		if err != nil {
			return err
		}
		put, err := change(ShowAlias(alias))
		if err != nil {
			return err
		}
		row, err := Find(view, project, put.Target)
		if err != nil {
			return err
		}
		next := *alias
		next.Description, next.Fingerprint = put.Description, row.Fingerprint
		body := state.ImageAliasUpdate{Alias: next, Expect: alias.Hash()}
		return controller.MarkStale(s.cfg.Propose(ctx, state.KindImageAliasUpdate, body, by))
	})
}

// RenameAlias gives an alias another name.
func (s *Service) RenameAlias(ctx context.Context, project, name, newName string, by *api.EventRequestor) error {
	owner, err := s.owner(ctx, project)
	if err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageAliasRename, state.ImageAliasRename{Project: owner, Name: name, NewName: newName}, by)
}

// DeleteAlias deletes an alias. Its image stays.
func (s *Service) DeleteAlias(ctx context.Context, project, name string, by *api.EventRequestor) error {
	owner, err := s.owner(ctx, project)
	if err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageAliasDelete, state.ImageAliasDelete{Project: owner, Name: name}, by)
}

func (s *Service) owner(ctx context.Context, project string) (string, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return "", err
	}
	return view.Owner(project, state.ProjectFeatureImages), nil
}
