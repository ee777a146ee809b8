package instances

import (
	"context"
	"io"

	"incusd/api"
	"incusd/internal/instances/spec"
	"incusd/internal/state"
)

// Files gives access to the files, metadata and templates of this member's instances.
type Files struct {
	*host
	runners *runnerSet
}

// Open returns an SFTP connection to the files of a running or stopped instance; see runtime.Runtime.Files.
func (f Files) Open(ctx context.Context, i *state.Instance) (io.ReadWriteCloser, error) {
	view, i, rootDir, err := f.mountRootOf(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	switch status, err := f.status(i.ID); {
	case err != nil:
		return nil, err
	case status == api.Frozen:
		return nil, api.Errorf(api.BadRequest, "Instance is frozen").WithHint("incus resume %s", commandTarget(i))
	}
	config, _ := view.Expand(i)
	return f.cfg.Runtime.Files(ctx, spec.Base(config, i, rootDir))
}
