package api

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/images"
)

// formatSplit is the format of an image whose root file system is a file of its own.
const formatSplit = "split"

// imagePublish begins to create an image from an instance. The member that has the instance does it, and answers.
func (s *Server) imagePublish(c *call, view *raftstore.View, project string, post api.ImagesPost, wanted images.Wanted) (reply, error) {
	i, err := s.published(c, view, project, post)
	if err != nil {
		return reply{}, err
	}
	var snap *state.Snapshot
	if _, name, isSnapshot := strings.Cut(post.Source.Name, "/"); isSnapshot {
		if snap, err = findSnapshot(view, i, name); err != nil {
			return reply{}, err
		}
	}
	if m, err := s.remoteOwner(c, view, i); err != nil || m != nil {
		return s.forward(c, m), err
	}
	wanted.Project, wanted.Filename = view.Owner(project, state.ProjectFeatureImages), post.Filename
	p := images.Publication{Wanted: wanted, ExpiresAt: post.ExpiresAt, Compression: post.Compression, Split: post.Format == formatSplit}
	about := map[string][]string{"instances": {i.URL()}}
	publish := func(ctx context.Context, op *operations.Op) error {
		show := func(text string) { op.SetMetadata(map[string]any{"create_image_from_container_pack_progress": text}) }
		fingerprint, err := s.cfg.Instances.Publish(ctx, i.ID, snap, p, c.caller.requestor(), show)
		if fingerprint != "" {
			op.SetMetadata(map[string]any{"fingerprint": fingerprint})
		}
		return err
	}
	return c.begunByCaller(s.cfg.Operations.RunIn(project, "Publishing instance", about, true, publish))
}

// published returns the instance from which an image is wanted.
func (s *Server) published(c *call, view *raftstore.View, project string, post api.ImagesPost) (*state.Instance, error) {
	name, _, isSnapshot := strings.Cut(post.Source.Name, "/")
	switch {
	case name == "":
		return nil, api.Errorf(api.BadRequest, "Must specify a source instance")
	case post.Source.Type == "snapshot" && !isSnapshot:
		return nil, api.Errorf(api.BadRequest, "Not a snapshot").WithHint("name it as INSTANCE/SNAPSHOT")
	case !slices.Contains([]string{"", "unified", formatSplit}, post.Format):
		return nil, api.Errorf(api.BadRequest, "Invalid image format %q", post.Format).WithHint("the formats are unified and split")
	}
	project = cmp.Or(post.Source.Project, project)
	if err := c.caller.mayUse(project); err != nil {
		return nil, err
	}
	i, there := view.InstanceNamed(project, name)
	if !there {
		return nil, unlessStale(view, api.Errorf(api.NotFound, "Instance not found").WithHint("see incus list"))
	}
	return i, nil
}
