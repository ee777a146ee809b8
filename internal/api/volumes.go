package api

import (
	"incusd/api"
	"incusd/internal/entities"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func volumeTag(v api.StorageVolume) any { return []any{v.Name, v.Type, v.Description, v.Config} }

func volumePart(v api.StorageVolume) volumePutBody {
	return volumePutBody{StorageVolumePut: v.StorageVolumePut}
}

// volumeTypes are the protocol's types of volumes. This daemon has only custom ones.
var volumeTypes = map[string]bool{api.VolumeCustom: true, "container": false, "virtual-machine": false, "image": false}

// customOnly refuses types of volumes that this daemon does not have.
func customOnly(kind string) error {
	custom, known := volumeTypes[kind]
	switch {
	case !known:
		return api.Errorf(api.BadRequest, "Invalid storage volume type %q", kind)
	case !custom:
		return api.Errorf(api.NotFound, "Storage pool volume not found")
	}
	return nil
}

// volumesGet lists the volumes on a pool: GET /1.0/storage-pools/NAME/volumes[/TYPE].
func (s *Server) volumesGet(c *call) (reply, error) {
	view, scope, err := s.scoped(c)
	if err != nil {
		return reply{}, err
	}
	url := func(e *state.Entity) string {
		return api.StorageVolumeURL(e.Pool, e.Name, e.Project, entities.Location(view, e))
	}
	rows := inProjects(c, scope, url, func(project string, all bool) (rows []*state.Entity) {
		rows, err = entities.VolumeRows(view, c.name("name"), project, all, s.on(c, view))
		return rows
	})
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	if kind := c.name("type"); kind != "" && kind != api.VolumeCustom {
		if _, known := volumeTypes[kind]; !known {
			return reply{}, customOnly(kind)
		}
		rows = nil
	}
	show := entities.Show(view)
	object := func(e *state.Entity) api.StorageVolume {
		v := show.Volume(e)
		v.UsedBy = c.caller.visible(v.UsedBy)
		return v
	}
	if c.param("recursion") == "2" {
		now := s.volumeStates(c.Context(), view, rows, c.name("name"), "")
		stored := s.volumeBackups(c.Context(), view, rows, now)
		list, err := listed(c, rows, url, func(e *state.Entity) api.StorageVolumeFull {
			return stored.addToVolume(fullVolume(view, e, object(e), now[e.ID]), e.ID)
		})
		return ok(view, list), err
	}
	list, err := listed(c, rows, url, object)
	return ok(view, list), err
}

// volumeGet shows a volume: GET /1.0/storage-pools/NAME/volumes/custom/VOLUME.
func (s *Server) volumeGet(c *call) (reply, error) {
	if err := customOnly(c.name("type")); err != nil {
		return reply{}, err
	}
	view, scope, err := s.scoped(c)
	if err != nil {
		return reply{}, err
	}
	row, err := entities.VolumeRow(view, s.volumeAt(c, view, scope.name))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	v := entities.Show(view).Volume(row)
	v.UsedBy = c.caller.visible(v.UsedBy)
	if !c.recursive() {
		return ok(view, v).tag(volumeTag(v)), nil
	}
	now := s.volumeStates(c.Context(), view, []*state.Entity{row}, row.Pool, row.ID)
	full := s.volumeBackups(c.Context(), view, []*state.Entity{row}, now).addToVolume(fullVolume(view, row, v, now[row.ID]), row.ID)
	return ok(view, full).tag(volumeTag(v)), nil
}

// volumesPost makes a volume: POST /1.0/storage-pools/NAME/volumes[/TYPE].
func (s *Server) volumesPost(c *call) (reply, error) {
	post, err := decode[api.StorageVolumesPost](c)
	if err != nil {
		return reply{}, err
	}
	if post.Type == "" {
		post.Type = c.name("type")
	}
	if post.Type != api.VolumeCustom {
		return reply{}, api.Errorf(api.BadRequest, "Currently not allowed to create storage volumes of type %q", post.Type)
	}
	if err := checkSourceType(post); err != nil {
		return reply{}, err
	}
	if err := checkNew("storage volume", post.Name); err != nil {
		return reply{}, err
	}
	view, project, err := s.changing(c)
	if err != nil {
		return reply{}, err
	}
	at := s.volumeAt(c, view, project)
	at.Name = post.Name
	if post.Source["type"] == api.SourceMigration {
		return s.volumeFromRemote(c, view, at, post)
	}
	if isSaid(post.Source) {
		return s.volumeCopy(c, view, at, post)
	}
	if at.Target, err = s.volumeHome(c, view, at.Target); err != nil {
		return reply{}, err
	}
	location, err := s.cfg.Entities.CreateVolume(c.Context(), at, post, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return reply{location: api.StorageVolumeURL(at.Pool, at.Name, project, location), metadata: struct{}{}}, nil // Incus answers 200 here
}

// volumeAt returns the volume that a call names. A call about all volumes of a pool names none.
func (s *Server) volumeAt(c *call, view *raftstore.View, project string) entities.VolumeAt {
	return entities.VolumeAt{Pool: c.name("name"), Project: project, Name: c.name("volume"), Target: s.on(c, view)}
}

// volumeToChange is volumeAt for a change.
func (s *Server) volumeToChange(c *call) (entities.VolumeAt, error) {
	if err := customOnly(c.name("type")); err != nil {
		return entities.VolumeAt{}, err
	}
	view, project, err := s.changing(c)
	if err != nil {
		return entities.VolumeAt{}, err
	}
	return s.volumeAt(c, view, project), nil
}

// volumePut changes a volume: PUT and PATCH /1.0/storage-pools/NAME/volumes/custom/VOLUME.
func (s *Server) volumePut(c *call) (reply, error) {
	if peekBody[volumePutBody](c).Restore != "" {
		return confirmed(streamToHome((*Server).volumeRestore))(s, c)
	}
	at, err := s.volumeToChange(c)
	if err != nil {
		return reply{}, err
	}
	next, err := change(c, volumePart, volumeTag)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Entities.UpdateVolume(c.Context(), at, withoutRestore(next), c.caller.requestor())
}

// volumePost renames a volume: POST /1.0/storage-pools/NAME/volumes/custom/VOLUME.
func (s *Server) volumePost(c *call) (reply, error) {
	at, err := s.volumeToChange(c)
	if err != nil {
		return reply{}, err
	}
	post, err := rereadBody[api.StorageVolumePost](c)
	if err != nil {
		return reply{}, err
	}
	if isVolumeMove(s.cfg.Store.Local().View, at, post) {
		return s.volumeMove(c, at, post)
	}
	if err := checkNew("storage volume", post.Name); err != nil {
		return reply{}, err
	}
	location, err := s.cfg.Entities.RenameVolume(c.Context(), at, post.Name, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return created(api.StorageVolumeURL(at.Pool, post.Name, at.Project, location)), nil
}

// volumeDelete removes a volume: DELETE /1.0/storage-pools/NAME/volumes/custom/VOLUME.
func (s *Server) volumeDelete(c *call) (reply, error) {
	if c.name("type") == "container" {
		return reply{}, api.Errorf(api.BadRequest, `Storage volumes of type "container" cannot be deleted with the storage API`).
			WithHint("delete the instance: incus delete %s", c.name("volume"))
	}
	at, err := s.volumeToChange(c)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Entities.DeleteVolume(c.Context(), at, c.caller.requestor())
}
