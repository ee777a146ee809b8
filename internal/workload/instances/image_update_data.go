package instances

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/archive"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
	"incusd/internal/workload/instances/rootdiff"
	"incusd/internal/workload/instances/spec"
)

// maxNamedPaths bounds the paths in a message.
const maxNamedPaths = 10

// createRoot creates the new root volume, that of next, and refuses the update if the new version would lack the data of i, or
// its own program.
func (u *imageUpdate) createRoot(ctx context.Context, view *state.View, i, next *state.Instance) error {
	u.diff = rootdiff.New()
	if err := u.readFormerImage(ctx, view, i); err != nil {
		return err
	}
	if err := u.unpack(ctx, next); err != nil {
		return err
	}
	former, err := u.volumeDirs(ctx, view, i)
	if err != nil {
		return err
	}
	future, err := u.volumeDirs(ctx, view, next)
	if err != nil {
		return err
	}
	u.volumes = slices.Concat(former, future)
	nextDir, err := u.mountRoot(ctx, view, next)
	if err != nil {
		return err
	}
	rootDir, c, err := u.describeRoot(ctx, view, i)
	if err != nil {
		return err
	}
	if err := checkHiddenProgram(ctx, view, i, rootDir, nextDir); err != nil {
		return err
	}
	if err := checkOutdatedCopy(ctx, i, rootDir, nextDir, c); err != nil || u.discard {
		return err
	}
	u.report("Comparing the root disk with its image")
	if err := u.diff.AddNextImage(ctx, nextDir); err != nil {
		return err
	}
	if err := u.checkData(ctx, i, rootDir, c); err != nil {
		return err
	}
	c.NextVolumes = future
	if err := checkAliases(ctx, i, rootDir, nextDir, c); err != nil {
		return err
	}
	_, devices := view.Expand(i)
	return checkMovedVolume(i, devices, former, future)
}

// checkAliases fails with api.Conflict if the new image changes a symbolic link through which the program may reach a disk.
func checkAliases(ctx context.Context, i *state.Instance, rootDir, nextDir string, c rootdiff.Container) error {
	alias, err := rootdiff.FindDiverted(ctx, rootDir, nextDir, c)
	if alias == nil || err != nil {
		return err
	}
	hint := fmt.Sprintf("take a snapshot with --with-volumes; between a stop and a start, run incus config device set %s %s",
		commandTarget(i), textfmt.ShellWords(alias.Disk, "path="+alias.MountPoint))
	hint += "\n  if the program needs both paths: attach the same source there with a second device"
	if alias.Subpath != "" {
		hint = fmt.Sprintf("attach that part of the disk too: incus config device add %s NAME disk pool=POOL %s",
			commandTarget(i), textfmt.ShellWords("source=VOLUME"+alias.Subpath, "path="+alias.MountPoint))
	}
	isMountPoint := alias.Subpath == "" && archive.Resolve(filepath.Join(rootDir, "rootfs"), alias.Path) == alias.Path
	if !isMountPoint {
		const format = "if the entry script creates that link, or the program does not use it: list the path in %s\n  otherwise: %s"
		hint = fmt.Sprintf(format, api.ApplicationDisposableKey, hint)
	}
	return api.Errorf(api.Conflict, "In the new image, %.200q no longer leads to the disk %q", alias.Path, alias.Disk).WithHint("%s", hint)
}

// checkOutdatedCopy fails with api.Conflict if a volume would preserve the former image's version of a file.
func checkOutdatedCopy(ctx context.Context, i *state.Instance, rootDir, nextDir string, c rootdiff.Container) error {
	outdated, err := rootdiff.FindOutdated(ctx, rootDir, nextDir, c)
	if outdated == nil || err != nil {
		return err
	}
	return api.Errorf(api.Conflict, "The disk at %.200q would hide the new version of %.200q behind a copy of the former one",
		outdated.MountPoint, outdated.File).
		WithHint("attach only your own files: incus config device set %s DEVICE source=VOLUME/SUBPATH path=PATH\n"+
			"  to keep using the files on the disk: list %.200q in %s", commandTarget(i), outdated.MountPoint, api.ApplicationDisposableKey)
}

// checkHiddenProgram fails with api.Conflict if a disk would hide code that the new image changes. The former code on that disk
// would run, and pass the probation.
func checkHiddenProgram(ctx context.Context, view *state.View, i *state.Instance, rootDir, nextDir string) error {
	config, devices := view.Expand(i)
	var points []string
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if point := mountPoint(devices[name]); point != "" && devices[name]["source"] != "tmpfs:" {
			points = append(points, point)
		}
	}
	hidden, err := rootdiff.FindHidden(ctx, rootDir, nextDir, points, api.ParseList(config[api.ApplicationDisposableKey]))
	if hidden == nil || err != nil {
		return err
	}
	return api.Errorf(api.Conflict, "The disk at %.200q would hide the new version of the program file %.200q",
		hidden.MountPoint, hidden.File).
		WithHint("attach only the directory with the data: incus config device set %s DEVICE source=VOLUME/SUBDIRECTORY path=PATH\n"+
			"  to keep running the files on the disk: list %.200q in %s", commandTarget(i), hidden.MountPoint, api.ApplicationDisposableKey)
}

// readFormerImage unpacks the present image for a time in the place of the new root volume. The comparison does without an image
// that has been deleted, or whose files are on an offline member.
func (u *imageUpdate) readFormerImage(ctx context.Context, view *state.View, i *state.Instance) error {
	if _, ok := view.Image(view.Owner(i.Project, state.ProjectFeatureImages), i.Image); !ok || u.discard {
		return nil
	}
	original := i.Clone()
	original.RootID = u.root
	if err := u.unpack(ctx, original); err != nil {
		u.cfg.Log.Warn("cannot unpack an instance's former image; comparing by time", "instance", i.Name, "project", i.Project, "err", err)
		return u.deleteVolumes(ctx, view, i, u.root)
	}
	dir, err := u.mountRoot(ctx, view, original)
	if err != nil {
		return err
	}
	if err := u.diff.AddFormerImage(ctx, dir); err != nil {
		return err
	}
	return u.deleteVolumes(ctx, view, i, u.root)
}

// unpack creates the root volume of a row from its image.
func (u *imageUpdate) unpack(ctx context.Context, i *state.Instance) error {
	return u.unpackImage(ctx, i, func(_, text string) { u.report(text) })
}

// volumeDirs returns the VOLUMEs of a row's root volume.
func (u *imageUpdate) volumeDirs(ctx context.Context, view *state.View, i *state.Instance) ([]string, error) {
	app, err := u.readApplication(ctx, view, i)
	if app == nil {
		return nil, err
	}
	return collect.Map(app.Volumes, func(dir string) string { return path.Join("/", dir) }), nil
}

// describeRoot mounts the instance's root volume, and returns its directory and the facts for a comparison.
func (u *imageUpdate) describeRoot(ctx context.Context, view *state.View, i *state.Instance) (string, rootdiff.Container, error) {
	config, devices := view.Expand(i)
	c := rootdiff.Container{Volumes: u.volumes, Ignored: api.ParseList(config[api.ApplicationDisposableKey]), Started: i.LastUsedAt}
	rootDir, err := u.mountRoot(ctx, view, i)
	if err != nil {
		return "", c, err
	}
	for name, device := range devices {
		if mountPoint(device) == "" || spec.IsOptional(device) { // without the disk, the program writes to the root disk
			continue
		}
		source := u.diskSource(view, i, device)
		isEmpty, err := source.needsSeed(ctx)
		if err != nil {
			return "", c, fmt.Errorf("read the disk %q: %w", name, err)
		}
		disk := rootdiff.Disk{Name: name, Path: mountPoint(device), AwaitsCopy: isEmpty && !u.seeded, Read: source.read}
		if source.isWholeVolume() {
			disk.VolumeID = source.volume.ID
		}
		c.Disks = append(c.Disks, disk)
		c.HasDataDisk = c.HasDataDisk || isDataDisk(device, rootDir)
	}
	return rootDir, c, nil
}

// recheckData repeats checkData after the stop, because a program may save its data only when it exits.
func (u *imageUpdate) recheckData(ctx context.Context, view *state.View, i *state.Instance) error {
	if u.discard {
		return nil
	}
	rootDir, c, err := u.describeRoot(ctx, view, i)
	if err != nil {
		return err
	}
	return u.checkData(ctx, i, rootDir, c)
}

// checkData fails with api.Conflict if changes on the instance's root disk look like data. It puts the others into the result.
func (u *imageUpdate) checkData(ctx context.Context, i *state.Instance, rootDir string, c rootdiff.Container) error {
	data, others, err := u.diff.Compare(ctx, rootDir, c)
	if err != nil {
		return fmt.Errorf("compare the root disk with its image: %w", err)
	}
	if len(data) > 0 {
		return errDataLoss(i, data)
	}
	u.result.Dropped = listChanges(others, func(c rootdiff.Change) string {
		if c.Covered {
			return fmt.Sprintf("older files that the disk at %.200q hides", c.Path)
		}
		return fmt.Sprintf("%.200q", c.Path)
	})
	return nil
}

// isDataDisk reports whether a disk is a writable, persistent directory. A single file is no place for an application's state.
func isDataDisk(device map[string]string, rootDir string) bool {
	if readOnly, _ := api.ParseBool(device["readonly"]); readOnly || device["source"] == "tmpfs:" {
		return false
	}
	if _, subpath := state.SplitVolume(device["source"]); state.IsVolumeDevice(device) && subpath == "" {
		return true
	}
	rootfs := filepath.Join(rootDir, "rootfs")
	info, err := os.Lstat(filepath.Join(rootfs, archive.Resolve(rootfs, mountPoint(device)))) // it has the type of the source
	return err == nil && info.IsDir()
}

// errDataLoss names the data that an update would erase, and the command that keeps them.
func errDataLoss(i *state.Instance, data []rootdiff.Change) error {
	var movable, steps []string
	for _, c := range data[:min(len(data), maxNamedPaths)] {
		switch {
		case c.Movable:
			movable = append(movable, c.Path)
		case c.Covered:
			steps = append(steps, fmt.Sprintf("to keep the hidden files: stop the instance, set attached=false on the disk, "+
				"fetch %.200q with incus file pull -r, copy them to the disk's source, and attach it again", c.Path))
		default:
			steps = append(steps, fmt.Sprintf("a volume at %.200q would hide the new program, so configure another data directory", c.Path))
		}
	}
	if len(movable) > 0 {
		steps = append(steps,
			fmt.Sprintf("to move them into volumes: incus persist %s %s", commandTarget(i), textfmt.ShellWords(movable...)))
	}
	steps = append(steps, "to drop them: add --discard, or list their paths in "+api.ApplicationDisposableKey)
	list := listChanges(data, func(c rootdiff.Change) string { return fmt.Sprintf("%.200q (%s)", c.Path, c.Reason) })
	return api.Errorf(api.Conflict, "The update would erase data on the root disk: %s", list).
		WithDetail(api.UpdateLosesData).WithHint("%s", strings.Join(steps, "\n  "))
}

func listChanges(changes []rootdiff.Change, describe func(rootdiff.Change) string) string {
	text := strings.Join(collect.Map(changes[:min(len(changes), maxNamedPaths)], describe), ", ")
	if len(changes) > maxNamedPaths {
		text += " and others"
	}
	return text
}

// checkMovedVolume fails with api.Conflict if the new image has replaced a VOLUME that is on a disk by one at which no disk is
// attached. The new version would start without its data, and would probably be healthy.
func checkMovedVolume(i *state.Instance, devices map[string]map[string]string, former, future []string) error {
	points := collect.Map(slices.Collect(maps.Values(devices)), mountPoint)
	added := slices.IndexFunc(future, func(dir string) bool { return !slices.Contains(former, dir) && !slices.Contains(points, dir) })
	if added < 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		point := mountPoint(devices[name])
		dropped := slices.IndexFunc(former, func(dir string) bool {
			return !slices.Contains(future, dir) && (rootdiff.IsWithin(dir, point) || rootdiff.IsWithin(point, dir))
		})
		if point == "" || dropped < 0 {
			continue
		}
		return api.Errorf(api.Conflict, "The new image keeps its data in %.200q instead of %.200q, so it would start without "+
			"the data on the disk %q", future[added], former[dropped], name).
			WithDetail(api.UpdateLosesData).
			WithHint("see whether the image's documentation requires a migration; stop the instance, attach the disk at the new path "+
				"(incus config device set %s DEVICE path=PATH), and update again; to start without the data, pass --discard", commandTarget(i))
	}
	return nil
}

// mountPoint returns the path of an attached disk other than the root disk; nothing for any other device.
func mountPoint(device map[string]string) string {
	point := path.Join("/", device["path"])
	if device["type"] != "disk" || point == "/" || isOff(device["attached"]) {
		return ""
	}
	return point
}

func isOff(option string) bool {
	on, isSet := api.ParseBool(option)
	return isSet && !on
}
