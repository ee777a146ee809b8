package api

import (
	"context"

	"incusd/api"
	"incusd/internal/operations"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// instanceRebuild gives an instance a new root file system: POST /1.0/instances/NAME/rebuild.
func (s *Server) instanceRebuild(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	post, err := decode[api.InstanceRebuildPost](c)
	if err != nil {
		return reply{}, err
	}
	if i.Running {
		return reply{}, api.Errorf(api.BadRequest, "Instance must be stopped to be rebuilt").WithHint("incus stop %s", i.Name)
	}
	return s.onInstance("Rebuilding instance", i, func(ctx context.Context, op *operations.Op) error {
		progress := func(text string) { op.SetMetadata(map[string]any{"create_instance_from_image_unpack_progress": text}) }
		return s.cfg.Instances.Rebuild(ctx, i.ID, post.Source, c.caller.requestor(), progress)
	})
}
