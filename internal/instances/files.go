package instances

import (
	"context"
	"io"
	"path/filepath"

	"incusd/api"
	"incusd/internal/instances/idmap"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// Files opens the files of an instance of this member, whether it runs or not; see runtime.Runtime.Files.
func (s *Service) Files(ctx context.Context, i *state.Instance) (io.ReadWriteCloser, error) {
	view, i, err := s.find(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	if i.Phase == state.InstanceCreating {
		return nil, api.Errorf(api.Conflict, "The files of instance %q are not there yet", i.Name).WithHint("see incus operation list; try again when it is made")
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	switch {
	case err != nil:
		return nil, err
	case now.Status == api.Frozen:
		return nil, api.Errorf(api.BadRequest, "Instance is frozen").WithHint("incus resume %s", i.Name)
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return nil, err
	}
	folder, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return nil, err
	}
	spec := runtime.Spec{Name: nameOf(i), Root: filepath.Join(folder, "rootfs"), IDs: idmap.Next(i)}
	config, _ := view.Expand(i)
	spec.Privileged, _ = api.ParseBool(config["security.privileged"])
	return s.cfg.Runtime.Files(ctx, spec)
}
