package instances

import (
	"context"
	"io"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/lock"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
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
	before, entered, err := f.awaitThaw(ctx, i)
	if err != nil {
		return nil, err
	}
	defer entered()
	if before.Status == api.Frozen {
		return nil, errFrozen(i)
	}
	leave, err := f.sessions.Wait(ctx, i.ID, lock.Request{Mode: lock.Write})
	if err != nil {
		return nil, err
	}
	if now, ok := f.cfg.Store.Local().Instance(i.ID); ok && now.Root() != i.Root() { // a move or a restore has held the session up
		leave()
		return nil, api.Errorf(api.Conflict, "The root volume of instance %q was replaced meanwhile", i.Name).WithHint("try again")
	}
	config, _ := view.Expand(i)
	base := spec.Base(config, i, rootDir)
	if i.IsApplication() {
		base.Application = &runtime.Application{} // so that an update can recognize the pushed files
	}
	session, err := f.cfg.Runtime.Files(ctx, base)
	if after, _ := f.cfg.Runtime.State(i.ID); err != nil || before.PID != 0 && after.PID == before.PID { // it runs inside the container
		leave()
		return session, err
	}
	return countedSession{session, leave}, nil
}
