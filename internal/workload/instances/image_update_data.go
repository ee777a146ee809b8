package instances

import (
	"archive/tar"
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/state"
)

// rootData finds the data that an application keeps on its root disk, where an update would erase them.
type rootData struct {
	// dirs are the image's VOLUMEs, and mounts the paths of the other disks.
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
	return slices.ContainsFunc(d.mounts, func(point string) bool { return strings.HasPrefix(name+"/", point+"/") })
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

// surveyData finds the VOLUMEs of an instance. If they have files, it learns which of those come from the present image, by
// unpacking that in the place of the new root volume. If the image has been deleted, only the new image's files are pristine.
func (u *imageUpdate) surveyData(ctx context.Context, view *state.View, i *state.Instance) error {
	if u.discard {
		return nil
	}
	app, err := u.readApplication(ctx, view, i)
	if app == nil {
		return err
	}
	u.data.pristine = map[fileStamp]bool{}
	for _, dir := range app.Volumes {
		u.data.dirs = append(u.data.dirs, path.Join("/", dir))
	}
	_, devices := view.Expand(i)
	for _, device := range devices {
		isOff := func(option string) bool {
			on, isSet := api.ParseBool(device[option])
			return isSet && !on
		}
		mayBeAbsent := isOff("attached") || isOff("required") // the program then writes to the root disk
		if point := path.Join("/", device["path"]); device["type"] == "disk" && point != "/" && !mayBeAbsent {
			u.data.mounts = append(u.data.mounts, point)
		}
	}
	if err := u.checkData(ctx, view, i); !errors.Is(err, api.Conflict) {
		return err
	}
	if _, ok := view.Image(view.Owner(i.Project, state.ProjectFeatureImages), i.Image); !ok {
		return nil
	}
	original := i.Clone()
	original.RootID = u.root
	if err := u.unpack(ctx, view, original); err != nil {
		return err
	}
	return u.deleteVolumes(ctx, view, i, u.root)
}

// unpack creates the root volume of a row from its image, and records its files as pristine.
func (u *imageUpdate) unpack(ctx context.Context, view *state.View, i *state.Instance) error {
	if err := u.unpackImage(ctx, i, func(_, text string) { u.report(text) }); err != nil {
		return err
	}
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
	return u.data.walk(ctx, rootDir, func(file fileStamp) error {
		if u.data.pristine[file] {
			return nil
		}
		return api.Errorf(api.Conflict, "The update would erase data in a VOLUME on the root disk, such as %.200q", file.path).
			WithHint("stop the instance, attach an empty volume at that VOLUME, and start it, which copies the data; "+
				"or drop them: incus update %s --discard", commandTarget(i))
	})
}
