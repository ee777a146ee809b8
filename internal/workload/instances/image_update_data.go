package instances

import (
	"archive/tar"
	"context"
	"errors"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/host/archive"
	"incusd/internal/state"
)

// rootData finds the data that an application keeps on its root disk, where an update would erase them.
type rootData struct {
	// dirs are the VOLUMEs of the former and the new image, and mounts the paths of the other disks.
	dirs, mounts []string
	// pristine has the files in dirs that the former or the new image has.
	pristine map[fileStamp]bool
}

// A fileStamp identifies a version of a file without reading it.
type fileStamp struct {
	path, link     string
	size, modified int64
}

func (d *rootData) isMounted(name string) bool {
	return slices.ContainsFunc(d.mounts, func(point string) bool { return isWithin(name, point) })
}

// walk visits the files and links of a root volume that are in a VOLUME, and that no disk hides.
func (d *rootData) walk(ctx context.Context, rootDir string, visit func(fileStamp) error) error {
	for _, dir := range d.dirs {
		if d.isMounted(dir) {
			continue
		}
		err := archive.Walk(ctx, filepath.Join(rootDir, "rootfs"), dir, func(head *tar.Header) error {
			file := fileStamp{path: path.Join(dir, head.Name), link: head.Linkname}
			if head.Typeflag == tar.TypeReg {
				file.size, file.modified = head.Size, head.ModTime.UnixNano()
			} else if file.link == "" {
				return nil
			}
			if d.isMounted(file.path) {
				return nil
			}
			return visit(file)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// createRoot creates the new root volume, that of next, and refuses the update if the new version would lack the data of i.
func (u *imageUpdate) createRoot(ctx context.Context, view *state.View, i, next *state.Instance) error {
	if err := u.unpack(ctx, next); err != nil || u.discard {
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
	_, devices := view.Expand(i)
	u.data = rootData{dirs: slices.Concat(former, future), pristine: map[fileStamp]bool{}}
	slices.Sort(u.data.dirs)
	u.data.dirs = slices.Compact(u.data.dirs)
	for _, device := range devices {
		if point := mountPoint(device); point != "" && !isOff(device["required"]) { // without it, the program writes to the root disk
			u.data.mounts = append(u.data.mounts, point)
		}
	}
	if err := u.recordPristine(ctx, view, next); err != nil {
		return err
	}
	if err := u.checkDataAgainstImage(ctx, view, i, next); err != nil {
		return err
	}
	return checkMovedVolume(i, devices, former, future)
}

// checkDataAgainstImage is checkData, which also accepts the files of the present image unless that has been deleted. If the new
// image does not explain all files, the present one is unpacked for a time in the place of the new root volume.
func (u *imageUpdate) checkDataAgainstImage(ctx context.Context, view *state.View, i, next *state.Instance) error {
	err := u.checkData(ctx, view, i)
	if _, ok := view.Image(view.Owner(i.Project, state.ProjectFeatureImages), i.Image); !ok || !errors.Is(err, api.Conflict) {
		return err
	}
	replaceRoot := func(row *state.Instance) error {
		if err := u.deleteVolumes(ctx, view, i, u.root); err != nil {
			return err
		}
		return u.unpack(ctx, row)
	}
	original := i.Clone()
	original.RootID = u.root
	if err := replaceRoot(original); err != nil {
		return err
	}
	if err := u.recordPristine(ctx, view, original); err != nil {
		return err
	}
	if err := u.checkData(ctx, view, i); err != nil {
		return err
	}
	return replaceRoot(next)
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

// recordPristine records the files of a root volume that has just been unpacked.
func (u *imageUpdate) recordPristine(ctx context.Context, view *state.View, i *state.Instance) error {
	rootDir, err := u.mountRoot(ctx, view, i)
	if err != nil {
		return err
	}
	return u.data.walk(ctx, rootDir, func(file fileStamp) error {
		u.data.pristine[file] = true
		return nil
	})
}

// checkData fails with api.Conflict if a VOLUME on the instance's root disk has a file that is not pristine.
func (u *imageUpdate) checkData(ctx context.Context, view *state.View, i *state.Instance) error {
	rootDir, err := u.mountRoot(ctx, view, i)
	if err != nil {
		return err
	}
	err = u.data.walk(ctx, rootDir, func(file fileStamp) error {
		if u.data.pristine[file] {
			return nil
		}
		return api.Errorf(api.Conflict, "The update would erase data in a VOLUME on the root disk, such as %.200q", file.path).
			WithHint("stop the instance, attach an empty volume at that VOLUME, and start it, which copies the data; "+
				"or drop them: incus update %s --discard", commandTarget(i))
	})
	if refusal, ok := errors.AsType[*api.Error](err); ok { // the walk has worded it as a read error
		return refusal
	}
	return err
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
			return !slices.Contains(future, dir) && (isWithin(dir, point) || isWithin(point, dir))
		})
		if point == "" || dropped < 0 {
			continue
		}
		return api.Errorf(api.Conflict, "The new image keeps its data in %.200q instead of %.200q, so it would start without "+
			"the data on the disk %q", future[added], former[dropped], name).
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

// isWithin reports whether the clean path name is dir, or is beneath it.
func isWithin(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }
