package images

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Rows returns the images that a project uses, or those of all projects.
func Rows(view *raftstore.View, project string, all bool) []*state.Image {
	if all {
		return view.Images()
	}
	return view.ImagesFrom(view.Owner(project, state.ProjectFeatureImages), "")
}

// Aliases returns the aliases that a project uses, or those of all projects.
func Aliases(view *raftstore.View, project string, all bool) []*state.ImageAlias {
	if all {
		return view.ImageAliases()
	}
	return view.ImageAliasesIn(view.Owner(project, state.ProjectFeatureImages))
}

// Find returns the image whose fingerprint is, or begins with, the given text.
func Find(view *raftstore.View, project, fingerprint string) (*state.Image, error) {
	owner := view.Owner(project, state.ProjectFeatureImages)
	found := view.ImagesFrom(owner, fingerprint)
	switch {
	case fingerprint == "" || len(found) == 0:
		return nil, api.Errorf(api.NotFound, "Image not found").WithHint("see incus image list")
	case len(found) > 1:
		return nil, api.Errorf(api.BadRequest, "More than one image matches").WithHint("specify a longer fingerprint prefix than %q", fingerprint)
	}
	return found[0], nil
}

// FindAlias returns the alias of that name.
func FindAlias(view *raftstore.View, project, name string) (*state.ImageAlias, error) {
	alias, ok := view.ImageAlias(view.Owner(project, state.ProjectFeatureImages), name)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Image alias not found")
	}
	return alias, nil
}

// Show returns an image as the protocol has it, with the profiles that it has in a project.
func Show(view *raftstore.View, row *state.Image, project string) api.Image {
	out := api.Image{
		ImagePut: api.ImagePut{
			AutoUpdate: row.AutoUpdate, Properties: maps.Clone(row.Properties), Public: row.Public, ExpiresAt: row.ExpiresAt,
			Profiles: append([]string{}, view.ImageProfiles(row, project)...),
		},
		Aliases: []api.ImageAlias{}, Architecture: row.Architecture, Cached: row.Cached, Filename: row.Filename, Fingerprint: row.Fingerprint,
		Size: row.Size, Type: "container", CreatedAt: row.CreatedAt, LastUsedAt: row.LastUsedAt, UploadedAt: row.UploadedAt, Project: row.Project,
	}
	if out.Properties == nil {
		out.Properties = map[string]string{}
	}
	if from := row.Source; from != nil {
		out.UpdateSource = &api.ImageSource{Alias: from.Alias, Certificate: from.Certificate, Protocol: from.Protocol, Server: from.Server}
	}
	for _, a := range view.AliasesOf(row) {
		out.Aliases = append(out.Aliases, api.ImageAlias{Name: a.Name, Description: a.Description})
	}
	for _, m := range view.ImageHolders(row.Fingerprint) {
		out.Locations = append(out.Locations, m.Name)
	}
	return out
}

// ShowAlias returns an alias as the protocol has it.
func ShowAlias(row *state.ImageAlias) api.ImageAliasesEntry {
	return api.ImageAliasesEntry{
		ImageAliasesEntryPut: api.ImageAliasesEntryPut{Description: row.Description, Target: row.Fingerprint}, Name: row.Name, Type: "container",
	}
}

// ResolveWith returns the image from which an instance is to be created. If source names an image server, it may have to
// download the image first, on behalf of by, which may be nil. It calls progress with a progress message.
func (s *Service) ResolveWith(ctx context.Context, view *raftstore.View, project string, source api.InstanceSource, by *api.EventRequestor, progress func(string)) (*state.Image, error) {
	return s.resolveAs(ctx, view, Wanted{Project: project}, source, by, progress)
}

// ResolveLatest is ResolveWith, but always asks the image server, and fails if that cannot be reached.
func (s *Service) ResolveLatest(
	ctx context.Context, view *raftstore.View, project string, source api.InstanceSource, by *api.EventRequestor, progress func(string),
) (*state.Image, error) {
	return s.resolveAs(ctx, view, Wanted{Project: project, latest: true}, source, by, progress)
}

func (s *Service) resolveAs(
	ctx context.Context, view *raftstore.View, w Wanted, source api.InstanceSource, by *api.EventRequestor, progress func(string),
) (*state.Image, error) {
	row, err := s.choose(ctx, view, w, source, by, progress)
	if err != nil {
		return nil, err
	}
	s.pinned.Set(row.Fingerprint, time.Now())
	return row, s.recordUse(ctx, row)
}

func (s *Service) choose(ctx context.Context, view *raftstore.View, w Wanted, source api.InstanceSource, by *api.EventRequestor, progress func(string)) (*state.Image, error) {
	if source.Server == "" {
		return FindSource(view, w.Project, source)
	}
	from := Source{ImageSource: state.ImageSource{Server: source.Server, Protocol: source.Protocol, Certificate: source.Certificate, Alias: cmp.Or(source.Fingerprint, source.Alias)}, Project: source.Project, Secret: source.Secret}
	w.Profiles, w.Cached = []string{api.DefaultProfile}, true
	return s.Download(ctx, from, w, by, progress)
}

// FindSource returns the local image that the source of a new instance names.
func FindSource(view *raftstore.View, project string, source api.InstanceSource) (*state.Image, error) {
	switch {
	case source.Alias != "":
		alias, err := FindAlias(view, project, source.Alias)
		if err != nil {
			return nil, err
		}
		return Find(view, project, alias.Fingerprint)
	case source.Fingerprint != "":
		return Find(view, project, source.Fingerprint)
	case len(source.Properties) > 0:
		return newest(Rows(view, project, false), source.Properties)
	}
	return nil, api.Errorf(api.BadRequest, "Must specify one of alias, fingerprint or properties for init from image")
}

// newest returns the image with these properties that was created last.
func newest(rows []*state.Image, properties map[string]string) (*state.Image, error) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row *state.Image) bool {
		for key, value := range properties {
			if row.Properties[key] != value {
				return true
			}
		}
		return false
	})
	if len(rows) == 0 {
		return nil, api.Errorf(api.NotFound, "No matching image could be found")
	}
	return slices.MaxFunc(rows, func(a, b *state.Image) int { return a.CreatedAt.Compare(b.CreatedAt) }), nil
}
