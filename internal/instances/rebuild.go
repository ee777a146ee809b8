package instances

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// Rebuild gives a stopped instance a new root file system, from an image or empty. When it fails, or is cut off, the
// instance has the files that it had, or all of the new ones.
func (s *Service) Rebuild(ctx context.Context, id string, source api.InstanceSource, by *api.EventRequestor, progress func(string)) error {
	end, err := s.begin(id, "rebuild")
	if err != nil {
		return err
	}
	defer end()
	view, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	config := map[string]string{"volatile.base_image": "", "volatile.apply_template": "create"}
	image := ""
	switch source.Type {
	case "none":
	case "image":
		found, err := s.cfg.Images.ResolveWith(ctx, view, i.Project, source, by, progress)
		if errors.Is(err, api.NotFound) {
			return api.Errorf(api.NotFound, "Image not provided for instance rebuild").WithHint("see incus image list")
		}
		if err != nil {
			return err
		}
		if found.Architecture != i.Architecture {
			return api.Errorf(api.BadRequest, "The image is for %s, and the instance is %s", found.Architecture, i.Architecture)
		}
		image = found.Fingerprint
		config["volatile.base_image"] = image
		for key, value := range found.Properties {
			config["image."+key] = value
		}
	default:
		return api.Errorf(api.BadRequest, "Unknown source type %s", source.Type).WithHint("instances are rebuilt from an image, or empty (none)")
	}
	return s.replaceRoot(ctx, i, image, config, by, func(next *state.Instance) error { return s.fill(ctx, next, progress) })
}

// replaceRoot gives a stopped instance other files, which fill makes. image is what they come from, and config has the keys
// that change with them. When it fails, or is cut off, the instance has the files that it had, or all of the new ones.
func (s *Service) replaceRoot(ctx context.Context, i *state.Instance, image string, config map[string]string, by *api.EventRequestor, fill func(next *state.Instance) error) error {
	if err := s.dropSpare(ctx, i); err != nil { // of a rebuild that was cut off
		return err
	}
	next := i.Clone()
	next.RootID, next.Image = uuid.NewString(), image
	err := s.propose(ctx, state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Spare: next.RootID}, by)
	if err != nil {
		return err
	}
	if err = s.reach(PointSpareNoted); err == nil {
		err = fill(next)
	}
	if err == nil {
		err = s.propose(ctx, state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Spare: next.RootID, Switch: true, Image: image, Config: config}, nil)
	}
	if err == nil {
		err = s.reach(PointRebuilt)
	}
	if left := s.tidy(context.WithoutCancel(ctx), i.ID); left != nil {
		s.cfg.Log.Warn("files of an instance that are not needed any more are not removed yet; it is tried again", "instance", i.Name, "err", left)
		s.Look()
	}
	return err
}

// tidy removes the root file system that an instance does not use, as its row has it now.
func (s *Service) tidy(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, removeTime)
	defer cancel()
	_, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	return s.dropSpare(ctx, i)
}

// dropSpare removes the root file system that a rebuild has left beside the one in use.
func (s *Service) dropSpare(ctx context.Context, i *state.Instance) error {
	if i.Operation().Volume == "" {
		return nil
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	_, pool, _, err := s.root(view, i)
	if err != nil {
		return err
	}
	if err := s.cfg.Roots.DeleteRoot(ctx, pool, storage.Root{ID: i.Operation().Volume}); err != nil {
		return err
	}
	return s.propose(ctx, state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation}, nil)
}
