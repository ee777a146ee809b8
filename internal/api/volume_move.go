package api

import (
	"cmp"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/moves"
)

// isVolumeMove reports whether a POST to a volume changes more than its name.
func isVolumeMove(view *state.View, at entities.VolumeAt, post api.StorageVolumePost) bool {
	return post.Migration || post.Source.Location != "" || cmp.Or(post.Pool, at.Pool) != at.Pool ||
		view.Owner(cmp.Or(post.Project, at.Project), state.ProjectFeatureVolumes) != view.Owner(at.Project, state.ProjectFeatureVolumes)
}

// volumeMove moves a volume to another pool, project or member. With source.location, which names the member that has the
// volume, the parameter target names the member that gets it. The former handles the request.
func (s *Server) volumeMove(c *call, at entities.VolumeAt, post api.StorageVolumePost) (reply, error) {
	view, err := s.read(c.Context())
	if err != nil {
		return reply{}, err
	}
	req, destination := moves.VolumeRequest{Pool: post.Pool, Name: post.Name}, ""
	if post.Source.Location != "" && view.Cluster().Enabled {
		at.Target, destination = post.Source.Location, at.Target
	}
	if req.Project, err = s.volumeProject(c, view, at, post.Project); err != nil {
		return reply{}, err
	}
	row, err := entities.VolumeRow(view, at)
	if err != nil {
		return reply{}, err
	}
	if m, err := s.remoteHome(c, view, row); err != nil || m != nil {
		return s.forward(c, m), err
	}
	if destination != "" {
		m, err := view.FindHost(destination)
		if err != nil {
			return reply{}, err
		}
		req.Member = m.ID
	}
	task, err := s.cfg.Moves.PrepareVolume(view.View, row, req, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	c.caller.record.HasSteps()
	description := "Moving storage volume"
	if post.Migration {
		description = "Migrating storage volume"
	}
	return s.runVolumeTransfer(c, description, at, task)
}

// volumeProject authorizes both ends of a volume's move, and returns the project that it goes to; "" if it stays in its own.
func (s *Server) volumeProject(c *call, view *raftstore.View, at entities.VolumeAt, project string) (string, error) {
	from := view.Owner(at.Project, state.ProjectFeatureVolumes)
	if err := c.caller.mayUse(from); err != nil || project == "" || project == at.Project {
		return "", err
	}
	if err := c.caller.mayUse(project); err != nil {
		return "", err
	}
	if _, ok := view.Project(project); !ok {
		return "", api.Errorf(api.NotFound, "Project not found").WithHint("see incus project list")
	}
	if view.Owner(project, state.ProjectFeatureVolumes) != project {
		return "", api.Errorf(api.BadRequest, "Target project does not have features.storage.volumes enabled")
	}
	return project, nil
}
