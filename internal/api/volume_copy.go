package api

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/transferconn"
	"incusd/internal/workload/volumes"
)

// A volumeCopyBody is the source in the body of a new volume.
type volumeCopyBody struct {
	Source api.StorageVolumeSource `json:"source"`
}

// copyDestination sets the target of at to the member that is to hold a copy, and returns that member unless it is this
// one. With refresh it also returns the volume to refresh, if that exists.
func (s *Server) copyDestination(c *call, view *raftstore.View, at *entities.VolumeAt, refresh bool) (existing *state.Entity, home *state.Member, err error) {
	if refresh {
		if existing, err = entities.VolumeRow(view, *at); err == nil {
			at.Target, err = view.MemberName(existing.Home()), c.caller.mayUse(existing.Project)
		} else if errors.Is(err, api.NotFound) {
			existing, err = nil, nil
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if at.Target, err = s.volumeHome(c, view, at.Target); err != nil {
		return nil, nil, err
	}
	if at.Target != "" && view.Cluster().Enabled {
		if home, err = s.other(c, view, at.Target); err != nil || home != nil {
			return nil, home, err
		}
	}
	return existing, nil, s.confirmUnlessLocal(c, view)
}

// volumeCopy copies a volume: POST /1.0/storage-pools/NAME/volumes[/TYPE] with a source of the type "copy". The member that
// is to hold the copy handles the request.
func (s *Server) volumeCopy(c *call, view *raftstore.View, at entities.VolumeAt, post api.StorageVolumesPost) (reply, error) {
	body, err := rereadBody[volumeCopyBody](c)
	if err != nil {
		return reply{}, err
	}
	from, err := s.volumeSource(c, view, at, body.Source)
	if err != nil {
		return reply{}, err
	}
	existing, home, err := s.copyDestination(c, view, &at, body.Source.Refresh)
	if err != nil || home != nil {
		return s.forward(c, home), err
	}
	c.caller.record.HasSteps()
	var task operations.Task
	if existing != nil {
		task, err = s.cfg.Volumes.PrepareRefresh(view.View, from, existing, c.caller.requestor())
	} else {
		task, err = s.cfg.Volumes.PrepareCopy(c.Context(), view, from, at, post, c.caller.requestor())
	}
	if err != nil {
		return reply{}, err
	}
	return s.runVolumeTransfer(c, "Copying storage volume", at, s.queuedCopy(at.Project, task))
}

// runVolumeTransfer responds with an operation that copies or moves a volume, and that the caller may cancel.
func (s *Server) runVolumeTransfer(c *call, description string, at entities.VolumeAt, task operations.Task) (reply, error) {
	resources := map[string][]string{"storage_volumes": {c.volumeURL(at.Pool, at.Name)}}
	return c.begunByCaller(s.cfg.Operations.RunIn(cmp.Or(c.param("project"), defaultName), description, resources, true, reporting(task)))
}

// volumeSource returns the source of a copy to the volume at.
func (s *Server) volumeSource(c *call, view *raftstore.View, at entities.VolumeAt, source api.StorageVolumeSource) (from volumes.Source, err error) {
	name, snapshot, isSnapshot := strings.Cut(source.Name, "/")
	if name == "" {
		return from, api.Errorf(api.BadRequest, "No source volume name supplied")
	}
	at = entities.VolumeAt{Pool: cmp.Or(source.Pool, at.Pool), Project: cmp.Or(source.Project, at.Project), Name: name}
	if view.Cluster().Enabled && source.Location != unclusteredName {
		at.Target = source.Location
	}
	if err := cmp.Or(c.caller.mayUse(at.Project), c.caller.mayUse(view.Owner(at.Project, state.ProjectFeatureVolumes))); err != nil {
		return from, err
	}
	if _, ok := view.Project(at.Project); !ok {
		return from, api.Errorf(api.NotFound, "Project not found")
	}
	from.VolumeOnly, from.ExcludeOlder = source.VolumeOnly, source.RefreshExcludeOlder
	if from.Volume, err = entities.VolumeRow(view, at); err == nil && isSnapshot {
		from.Snapshot, err = volumes.FindSnapshot(view.View, from.Volume, snapshot)
	}
	return from, err
}

// volumeSend is the sending end of a copy to another member: POST /internal/volumes/copy/ID.
func (s *Server) volumeSend(c *call, req transferconn.CopyRequest) (reply, error) {
	return s.asWork("Sending a copy", s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error {
		return s.cfg.Volumes.Serve(ctx, conn, c.name("id"), req.Snapshot, true, nil)
	})), nil
}
