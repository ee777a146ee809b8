package instances

import (
	"context"

	"incusd/api"
	"incusd/internal/images"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// applyTemplates writes the files that the image wants to be written before a start, such as /etc/hostname.
func (s *Service) applyTemplates(ctx context.Context, view *raftstore.View, i *state.Instance) error {
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return err
	}
	folder, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return err
	}
	about := images.TemplateData{Name: i.Name, Architecture: i.Architecture, Ephemeral: i.Ephemeral}
	about.Config, about.Devices = view.Expand(i)
	about.Privileged, _ = api.ParseBool(about.Config["security.privileged"])
	return images.ApplyTemplates(ctx, folder, []string{i.Config["volatile.apply_template"], "start"}, about)
}
