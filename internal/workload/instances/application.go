package instances

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/rootdiff"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// A container is an application container if its root volume has an application.File. api.ApplicationKey in the row follows
// that file: it is set with each new root volume, and corrected at each start.

// readApplication returns the configuration in an instance's root volume; nil for a system container.
func (h *host) readApplication(ctx context.Context, view *state.View, i *state.Instance) (*application.Config, error) {
	dir, err := h.mountRoot(ctx, view, i)
	if err != nil {
		return nil, err
	}
	return readApplicationIn(dir)
}

func readApplicationIn(rootDir string) (*application.Config, error) {
	image, err := application.Read(rootDir)
	if err != nil && !errors.As(err, new(*fs.PathError)) {
		err = api.Errorf(api.BadRequest, "Invalid application container: %v", err).
			WithHint("use another image, or correct its %s", application.File)
	}
	return image, err
}

// settleType completes the last command of a creation from the new root volume, and validates the settings of an application.
func (h *host) settleType(ctx context.Context, i *state.Instance, settle *state.InstanceSettle) error {
	view := h.cfg.Store.Local().View
	image, err := h.readApplication(ctx, view, i)
	if err != nil {
		return err
	}
	keys := spec.ApplicationKeys(view, i, nil, image)
	if image != nil && i.Config["volatile.apply_template"] != "create" { // a copy or an import keeps its keys
		keys = spec.ApplicationMarks(image)
	}
	next := i.Clone()
	setConfig(next, keys)
	if len(keys) > 0 {
		maps.Copy(keys, settle.Config)
		settle.Config, settle.Application = keys, image != nil
	}
	if image == nil {
		delete(settle.Config, application.TerminalKey) // a system container always has its console
		return nil
	}
	return validate.ForType(view, &state.Instance{Project: i.Project}, next)
}

// checkNewSettings refuses an instance that is new from the image of a system container if its own settings are those of an
// application. A copy or an import only gets a warning, because it must keep whatever its source has.
func (h *host) checkNewSettings(ctx context.Context, i *state.Instance) error {
	view := h.cfg.Store.Local().View
	refusal := validate.SystemSettings(view, &state.Instance{Project: i.Project, Profiles: i.Profiles}, i)
	if refusal == nil {
		return nil
	}
	if image, err := h.readApplication(ctx, view, i); err != nil || image != nil {
		return err
	}
	return refusal
}

// rebuildType adds to the switch of a rebuild the keys that change from the root volume of i to that of next.
func (h *host) rebuildType(ctx context.Context, view *state.View, i, next *state.Instance, record *state.InstanceRebuild) error {
	image, err := h.readApplication(ctx, view, next)
	if err != nil {
		return err
	}
	var old *application.Config
	if i.IsApplication() {
		old, _ = h.readApplication(ctx, view, i) // a rebuild also replaces a volume that is lost; its keys then stay
	}
	maps.Copy(record.Config, spec.ApplicationKeys(view, i, old, image))
	record.Application = image != nil
	return nil
}

// markType corrects api.ApplicationKey in the cloned row of an instance that is about to start. The root volume may have come from
// a backup or a recovery, and a client may have changed the key.
func (h *host) markType(ctx context.Context, view *state.View, i *state.Instance) {
	image, err := h.readApplication(ctx, view, i)
	switch {
	case err != nil: // the start fails with the same error, and knows how to report it
	case image == nil:
		delete(i.Config, api.ApplicationKey)
	default:
		setConfig(i, h.exitKeys(i))
		i.Config[api.ApplicationKey] = "true"
	}
}

// exitKeys returns the keys that record the last exit of a stopped application container; none if that is not known.
func (h *host) exitKeys(i *state.Instance) map[string]string {
	if !i.IsApplication() {
		return nil
	}
	exit, ok := h.cfg.Runtime.LastExit(i.ID)
	if !ok {
		return nil
	}
	return map[string]string{state.ExitCodeKey: strconv.Itoa(exit.Code), state.ExitTimeKey: exit.At.Format(time.RFC3339)}
}

// addApplication completes the spec of an application container.
func addApplication(view *state.View, i *state.Instance, rootDir string, container *runtime.Spec) error {
	image, err := readApplicationIn(rootDir)
	if image == nil {
		return err
	}
	config, _ := view.Expand(i)
	container.Application, err = spec.Application(*image, config)
	return err
}

// applicationNetwork returns the IP configuration for the NICs of an application container that are plugged.
func (h *host) applicationNetwork(view *state.View, i *state.Instance) (runtime.Network, error) {
	_, devices := view.Expand(i)
	plugged := map[string]network.Host{}
	for name, device := range devices {
		if !spec.IsAttachedNIC(device) {
			continue
		}
		host, ok, err := h.cfg.NICs.PluggedHost(i.ID, name)
		if err != nil {
			return runtime.Network{}, err
		}
		if ok {
			plugged[name] = host
		}
	}
	return spec.ApplicationNetwork(view, i, plugged), nil
}

// changeNetwork gives a running application container the addresses of its NICs. It fails with a partialChangeError.
func (h *host) changeNetwork(ctx context.Context, view *state.View, i *state.Instance) error {
	if !i.IsApplication() {
		return nil
	}
	n, err := h.applicationNetwork(view, i)
	if err == nil {
		err = h.cfg.Runtime.SetNetwork(ctx, i.ID, n)
	}
	if err != nil {
		return &partialChangeError{err}
	}
	return nil
}

// seedVolumes gives each empty custom volume of a stopped application container the files that its mount would hide.
func (h *host) seedVolumes(ctx context.Context, view *state.View, i *state.Instance) error {
	if !i.IsApplication() {
		return nil
	}
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if _, subdir := state.SplitVolume(device["source"]); !state.IsVolumeDevice(device) || subdir != "" {
			continue
		}
		row, err := view.VolumeFor(i, device)
		if err != nil || row.Type != api.VolumeFilesystem || row.CheckFilled() != nil {
			continue // buildSpec decides whether the container may start
		}
		if !acceptsCopy(device, row) {
			continue
		}
		if err := h.seedVolume(ctx, view, i, row, device["path"]); err != nil {
			return errStartValidation(name, api.AsError(err).
				WithHint("the files are still on the root disk; free space if it is short, and try again\n"+
					"  to run without the volume: incus config device remove %s %s", commandTarget(i), name))
		}
	}
	return nil
}

// acceptsCopy reports whether the volume of a disk may get the files that the disk hides.
func acceptsCopy(device map[string]string, volume *state.Entity) bool {
	readOnly, _ := api.ParseBool(device["readonly"])
	unmapped, _ := api.ParseBool(volume.Config["security.unmapped"])
	return mountPoint(device) != "" && !readOnly && !unmapped
}

// ownerOf returns the user and the group of a file; -1 if they are not known.
func ownerOf(path string) (uid, gid int) {
	var s syscall.Stat_t
	if syscall.Stat(path, &s) != nil {
		return -1, -1
	}
	return int(s.Uid), int(s.Gid)
}

// seedVolume copies a directory of a stopped container's root disk into a volume, unless that has files or is in use.
func (h *host) seedVolume(ctx context.Context, view *state.View, i *state.Instance, row *state.Entity, dir string) error {
	unlock, err := h.cfg.VolumeLocks.Lock(ctx, row.ID, lock.Request{Mode: lock.Shared, Purpose: "attach"})
	if err != nil {
		return err
	}
	defer unlock()
	volume, err := h.mountVolume(ctx, row, i.ID)
	if err != nil {
		return err
	}
	done, err := h.seeding.LockContext(ctx, row.ID)
	if err != nil {
		return err
	}
	defer done()
	if needed, err := archive.NeedsSeed(volume); err != nil || !needed {
		return err
	}
	resume, err := h.cfg.VolumeLocks.Lock(ctx, row.ID, lock.Request{Mode: lock.Fill, Purpose: "attach"})
	if err != nil {
		return err
	}
	defer resume()
	if users, err := h.VolumeUsers(h.cfg.Store.Local().View, row); err != nil || len(users) > 0 {
		return err // this is not its first use
	}
	return h.seedMounted(ctx, view, i, row, dir, volume)
}

// seedMounted is seedVolume for a caller that has mounted the volume, and is its only writer.
func (h *host) seedMounted(ctx context.Context, view *state.View, i *state.Instance, row *state.Entity, dir, volume string) error {
	rootDir, err := h.mountRoot(ctx, view, i)
	if err != nil {
		return err
	}
	hasOwner := row.Config["initial.uid"]+row.Config["initial.gid"]+row.Config["initial.mode"] != ""
	switch uid, gid := ownerOf(volume); {
	case hasOwner:
	case !i.IsApplication():
		hasOwner = uid != 0 || gid != 0 // a service in the container has been given the directory
	default:
		if hasOwner, err = giveToApplication(view, i, rootDir, dir, volume); err != nil {
			return fmt.Errorf("set the owner of the volume %q: %w", row.Name, err)
		}
	}
	if err := h.cfg.Failpoint.At(PointSeeding); err != nil {
		return err
	}
	if err := archive.Seed(ctx, filepath.Join(rootDir, "rootfs"), dir, volume, !hasOwner); err != nil {
		return fmt.Errorf("copy %s into the empty volume %q: %w", dir, row.Name, err)
	}
	rootdiff.MarkCopied(rootDir, dir, row.ID)
	return nil
}

// giveToApplication makes the user of an application the owner of an empty volume at a path that the image lacks. It reports whether
// the volume has got that owner earlier, and must keep it: the first start creates the mount point, which belongs to root.
func giveToApplication(view *state.View, i *state.Instance, rootDir, dir, volume string) (keepsOwner bool, err error) {
	image, err := readApplicationIn(rootDir)
	if image == nil {
		return false, err
	}
	config, _ := view.Expand(i)
	app, err := image.Override(config)
	if err != nil || app.User.UID == 0 {
		return false, nil // the start reports invalid keys
	}
	content, err := archive.ContentOf(filepath.Join(rootDir, "rootfs"), dir)
	if err != nil {
		return false, err
	}
	uid, gid := ownerOf(volume)
	if content == archive.NoDirectory && uid == 0 && gid == 0 {
		return false, os.Chown(volume, int(app.User.UID), int(app.User.GID))
	}
	return content == archive.NoEntries && uid == int(app.User.UID), nil
}
