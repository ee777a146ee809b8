package instances

import (
	"context"
	"fmt"
	"io"
	"regexp"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// Files gives access to the files, metadata and templates of this member's instances.
type Files struct {
	*host
	runners *runnerSet
}

// Open returns an SFTP connection to the files of a running or stopped instance; see runtime.Runtime.Files. A replacement
// of the root volume closes the connection, and delays Open.
func (f Files) Open(ctx context.Context, i *state.Instance) (io.ReadWriteCloser, error) {
	return f.sessions.open(ctx, i.ID, func(ctx context.Context) (io.ReadWriteCloser, bool, error) { return f.connect(ctx, i.ID) })
}

// connect starts the SFTP server of a session.
func (f Files) connect(ctx context.Context, id string) (_ io.ReadWriteCloser, isInside bool, err error) {
	view, i, rootDir, err := f.mountRootOf(ctx, id)
	if err != nil {
		return nil, false, err
	}
	before, entered, err := f.awaitThaw(ctx, i)
	if err != nil {
		return nil, false, err
	}
	defer entered()
	if before.Status == api.Frozen {
		return nil, false, errFrozen(i)
	}
	leave, err := f.sessions.enter(ctx, i.ID)
	if err != nil {
		return nil, false, err
	}
	if now, ok := f.cfg.Store.Local().Instance(i.ID); ok && now.Root() != i.Root() { // a move has held the session up
		leave()
		return nil, false, api.Errorf(api.Conflict, "The root volume of instance %q was replaced meanwhile", i.Name).WithHint("try again")
	}
	config, _ := view.Expand(i)
	base := spec.Base(config, i, rootDir)
	base.WriteGuards = writeGuards(view, i)
	if i.IsApplication() {
		base.Application = &runtime.Application{}
	}
	session, err := f.cfg.Runtime.Files(ctx, base)
	if after, _ := f.cfg.Runtime.State(i.ID); err != nil || before.PID != 0 && after.PID == before.PID { // it runs inside the container
		leave()
		return session, true, err
	}
	return countedSession{session, leave}, false, nil
}

// writeGuards returns the guards for the disks of a container. A session on a stopped container has only the root disk, so the
// next start would hide a file at the path of another disk.
func writeGuards(view *state.View, i *state.Instance) (guards []runtime.WriteGuard) {
	_, devices := view.Expand(i)
	for name, device := range devices {
		guard := runtime.WriteGuard{Path: mountPoint(device)}
		if guard.Path == "" || isLeftOut(view, i, device) {
			continue
		}
		guard.Stopped, guard.Running = writeRefusals(name, device)
		if !i.IsApplication() || spec.IsOptional(device) { // the container may have something else mounted there
			guard.Running = ""
		}
		guards = append(guards, guard)
	}
	return guards
}

// isLeftOut reports whether a disk is optional and lacks its source, so that a start would not mount it.
func isLeftOut(view *state.View, i *state.Instance, device map[string]string) bool {
	switch {
	case !spec.IsOptional(device):
		return false
	case state.IsVolumeDevice(device):
		_, err := view.VolumeFor(i, device)
		return err != nil
	}
	return spec.IsMissing(view, i, device)
}

// refusalPattern finds the cause and the hint of writeRefusals in the error of an SFTP client, which has no other field for them.
var refusalPattern = regexp.MustCompile(`sftp: "(The path is on the [^;]*); (.*)"`)

// FileRefusal converts the error of a request that a guard has refused into an API error. It returns any other error unchanged.
func FileRefusal(err error) error {
	if err == nil {
		return nil
	}
	if match := refusalPattern.FindStringSubmatch(err.Error()); match != nil {
		return api.Errorf(api.Conflict, "%s", match[1]).WithHint("%s", match[2])
	}
	return err
}

// writeRefusals returns the messages of a disk's runtime.WriteGuard. They have no quotes, which SFTP clients would escape.
func writeRefusals(name string, device map[string]string) (stopped, running string) {
	hint := fmt.Sprintf("access %s on the host", device["source"])
	if device["source"] == "tmpfs:" {
		hint = "a tmpfs is empty at each start"
	} else if state.IsVolumeDevice(device) {
		hint = fmt.Sprintf("access %s in the pool %s with incus storage volume file", device["source"], device["pool"])
	}
	if readOnly, _ := api.ParseBool(device["readonly"]); readOnly {
		running = fmt.Sprintf("The path is on the read-only disk %s; %s", name, hint)
		return running, running
	}
	return fmt.Sprintf("The path is on the disk %s, which is not mounted while the instance is stopped; %s", name, hint), ""
}
