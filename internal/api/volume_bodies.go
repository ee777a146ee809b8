package api

import (
	"incusd/api"
	"incusd/internal/entities"
	"incusd/internal/state"
)

// The protocol can move and migrate volumes, and this daemon cannot. The types below read the fields that ask
// for that, so that the daemon refuses them. If it ignored them, a client could believe that a volume was moved, and
// delete the only copy.

// A volumePutBody is the body of a change.
type volumePutBody struct {
	api.StorageVolumePut
	// Restore names the snapshot to which the volume should return.
	Restore string `json:"restore,omitempty"`
}

// A volumePostBody is the body of a POST to a volume. It can ask for another name, pool, project, member or server.
type volumePostBody struct {
	api.StorageVolumePost
	Project   string         `json:"project"`
	Migration bool           `json:"migration"`
	Target    map[string]any `json:"target"`
	Source    map[string]any `json:"source"`
}

// withoutRestore reduces a change to the volume's settings.
func withoutRestore(change func(api.StorageVolume) (volumePutBody, error)) func(api.StorageVolume) (api.StorageVolumePut, error) {
	return func(now api.StorageVolume) (api.StorageVolumePut, error) {
		next, err := change(now)
		return next.StorageVolumePut, err
	}
}

// checkSourceType refuses every source of a new volume but a copy within the cluster.
func checkSourceType(post api.StorageVolumesPost) error {
	switch kind := post.Source["type"]; {
	case kind == "copy" || !isSaid(post.Source):
		return nil
	case kind == "migration":
		return api.Errorf(api.NotImplemented, "Copying a storage volume from another server is not supported").
			WithHint("export it there, and import the archive here")
	}
	return api.Errorf(api.BadRequest, "Unknown source type").WithHint(`to copy a volume, set source.type to "copy"`)
}

// staysInPlace refuses every move of a volume; only the name may change. If the client may not use the target
// project, it is told that first.
func (s *Server) staysInPlace(c *call, at entities.VolumeAt, post volumePostBody) error {
	if post.Project != "" {
		view := s.cfg.Store.Local()
		owner := view.Owner(post.Project, state.FeatureVolumes)
		if err := c.caller.mayUse(owner); err != nil {
			return err
		}
		if owner != view.Owner(at.Project, state.FeatureVolumes) {
			return notMoved("project")
		}
	}
	switch {
	case post.Pool != "" && post.Pool != at.Pool:
		return notMoved("pool")
	case post.Migration || isSaid(post.Target):
		return notMoved("server")
	case isSaid(post.Source):
		return notMoved("member")
	}
	return nil
}

func notMoved(to string) error {
	return api.Errorf(api.NotImplemented, "Moving a storage volume to another %s is not supported", to).
		WithHint("copy it with incus storage volume copy, and delete the original")
}

// isSaid reports whether a description of a source or target contains anything. Clients send all its fields, also
// empty ones.
func isSaid(fields map[string]any) bool {
	for _, value := range fields {
		switch v := value.(type) {
		case nil:
		case string:
			if v != "" && v != "none" {
				return true
			}
		case bool:
			if v {
				return true
			}
		case map[string]any:
			if isSaid(v) {
				return true
			}
		default:
			return true
		}
	}
	return false
}
