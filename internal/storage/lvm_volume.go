package storage

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"incusd/api"
)

// The trees of the driver lvm are logical volumes with a file system. In a thin pool, instances are snapshots of their
// image, which depend on it no longer. Otherwise each instance gets a volume of its own, and its files are copied or
// unpacked into that.

func (d *lvmDriver) clones(p Pool) bool { return d.thinPool(p) != "" }

// instant is false, since only a thin pool has snapshots, and not every copy there is one.
func (d *lvmDriver) instant(Pool) bool { return false }

// rootSize never returns 0, since a logical volume always has a size.
func (d *lvmDriver) rootSize(p Pool, r Root) (uint64, error) {
	size, err := limitOf(p, r)
	if err == nil && size == 0 {
		size = 10 * gibibyte
	}
	return size, err
}

func (t tree) logical() string { return t.folder + "_" + t.name }

func (d *lvmDriver) hasTree(ctx context.Context, p Pool, t tree) (bool, error) {
	_, err := d.tags(ctx, d.group(p)+"/"+t.logical())
	if saysNotThere(err) {
		return false, nil
	}
	return err == nil, err
}

func (d *lvmDriver) names(ctx context.Context, p Pool, folder string) ([]string, error) {
	made, err := d.madeTrees(ctx, p)
	var found []string
	for _, volume := range made {
		if name, ok := strings.CutPrefix(volume, folder+"_"); ok {
			found = append(found, name)
		}
	}
	return found, err
}

// madeTrees lists the logical volumes that the pool has made for trees.
func (d *lvmDriver) madeTrees(ctx context.Context, p Pool) ([]string, error) {
	out, err := d.run(ctx, "lvs", "--noheadings", "-o", "lv_name,lv_tags", d.group(p))
	var found []string
	for line := range strings.Lines(out) {
		name, tags, _ := strings.Cut(strings.TrimSpace(line), " ")
		isTree := strings.HasPrefix(name, instancesFolder+"_") || strings.HasPrefix(name, imagesFolder+"_")
		if isTree && slices.Contains(strings.Split(strings.TrimSpace(tags), ","), d.tag(p)) {
			found = append(found, name)
		}
	}
	return found, err
}

func (d *lvmDriver) makeTree(ctx context.Context, p Pool, t tree, size uint64, fill filler) error {
	config := VolumeDefaults(p.Driver, api.VolumeFilesystem, p.Config)
	if size == 0 {
		var err error
		if size, err = d.rootSize(p, Root{}); err != nil {
			return err
		}
	}
	begun := t.logical() + unfinished
	if err := d.createLogical(ctx, p, begun, size, config); err != nil {
		return err
	}
	device := d.deviceOf(p, begun)
	if err := d.format(ctx, device, config); err != nil {
		return err
	}
	kind := filesystem(config)
	if err := d.fillTree(ctx, d.run, p, t, kind, treeOptions(p, kind), device, fill); err != nil {
		return err
	}
	return d.finishTree(ctx, p, t)
}

// finishTree gives a tree its own name.
func (d *lvmDriver) finishTree(ctx context.Context, p Pool, t tree) error {
	_, err := d.run(ctx, "lvrename", d.group(p), t.logical()+unfinished, t.logical())
	return err
}

// treeOptions returns the options for mounting a tree. The file system of a clone has the same UUID as that of its
// image. xfs has to be told that this is right.
func treeOptions(p Pool, kind string) string {
	options := withDiscard(p.Config[volumePrefix+"block.mount_options"])
	if kind == "xfs" {
		options += ",nouuid"
	}
	return options
}

// withDiscard adds the mount option that returns the space of deleted files to a thin pool or loop file, unless options
// has discard or nodiscard.
func withDiscard(options string) string {
	if strings.Contains(options, "discard") {
		return options
	}
	return strings.TrimSuffix("discard,"+options, ",")
}

// mountLogical mounts a logical volume. If an earlier release has mounted it, it turns on discard, which xfs only allows
// at the next mount.
func (d *lvmDriver) mountLogical(ctx context.Context, p Pool, path, kind, options, device string) error {
	all, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	point := resolve(path)
	lacksDiscard := func(m *mountinfo.Info) bool {
		return m.Mountpoint == point && !strings.Contains(m.VFSOptions, "discard")
	}
	if kind != "xfs" && !strings.Contains(options, "nodiscard") && slices.ContainsFunc(all, lacksDiscard) {
		_, _ = d.run(ctx, "mount", "-o", "remount,discard", path) // the volume is usable without it
	}
	return d.mountTree(ctx, d.run, p, path, kind, options, device)
}

// cloneTree makes a snapshot where that is possible. A snapshot cannot be smaller than its origin, and the kernel would
// take two btrfs with one UUID for one.
func (d *lvmDriver) cloneTree(ctx context.Context, p Pool, from, to tree, size uint64) error {
	now, unit, err := d.volumeSize(ctx, d.group(p)+"/"+from.logical())
	if err != nil {
		return err
	}
	kind, err := d.kindOf(ctx, d.deviceOf(p, from.logical()))
	if err != nil {
		return err
	}
	size = roundUp(size, unit)
	if d.thinPool(p) == "" || kind == "btrfs" || size < now {
		return d.copyTree(ctx, p, from, to, size)
	}
	begun := to.logical() + unfinished
	if _, err := d.run(ctx, "lvcreate", "--yes", "--snapshot", "--setactivationskip", "n", "--addtag", d.tag(p), "--name", begun, d.group(p)+"/"+from.logical()); err != nil {
		return err
	}
	if size > now {
		if err := d.extend(ctx, p, begun, size); err != nil {
			return err
		}
		device := d.deviceOf(p, begun)
		err := d.fillTree(ctx, d.run, p, to, kind, treeOptions(p, kind), device, func(ctx context.Context, _ string) error {
			return d.growFilesystem(ctx, device)
		})
		if err != nil {
			return err
		}
	}
	return d.finishTree(ctx, p, to)
}

// copyTree copies the files of a tree into a new logical volume. The source stays mounted, since other copies may be
// reading it.
func (d *lvmDriver) copyTree(ctx context.Context, p Pool, from, to tree, size uint64) error {
	path, err := d.openTree(ctx, p, from)
	if err != nil {
		return err
	}
	return d.makeTree(ctx, p, to, size, func(ctx context.Context, into string) error {
		_, err := d.run(ctx, "cp", "--archive", path+"/.", into)
		return err
	})
}

func (d *lvmDriver) openTree(ctx context.Context, p Pool, t tree) (string, error) {
	path, device := t.in(d.mountpoint(p)), d.deviceOf(p, t.logical())
	kind, err := d.kindOf(ctx, device)
	if err != nil {
		return "", err
	}
	return path, d.mountLogical(ctx, p, path, kind, treeOptions(p, kind), device)
}

// growingTag marks a tree whose file system may be smaller than its logical volume, so that an interrupted resize resumes.
const growingTag = tagPrefix + "growing"

func (d *lvmDriver) limitTree(ctx context.Context, p Pool, t tree, size uint64) error {
	name := d.group(p) + "/" + t.logical()
	now, unit, err := d.volumeSize(ctx, name)
	if err != nil {
		return err
	}
	size = roundUp(size, unit)
	if err := checkGrowth(Volume{Name: t.name}, now, size); err != nil {
		return err
	}
	if size > now {
		if _, err := d.run(ctx, "lvchange", "--addtag", growingTag, name); err != nil {
			return err
		}
		if err := d.extend(ctx, p, t.logical(), size); err != nil {
			return err
		}
	} else if tags, err := d.tags(ctx, name); err != nil || !slices.Contains(tags, growingTag) {
		return err
	}
	if _, err := d.openTree(ctx, p, t); err != nil { // the first mount of a clone needs treeOptions
		return err
	}
	if err := d.growFilesystem(ctx, d.deviceOf(p, t.logical())); err != nil {
		return err
	}
	_, err = d.run(ctx, "lvchange", "--deltag", growingTag, name)
	return err
}

// treeUsage can only tell while the tree is mounted.
func (d *lvmDriver) treeUsage(ctx context.Context, p Pool, t tree) (used, total int64, err error) {
	size, _, err := d.volumeSize(ctx, d.group(p)+"/"+t.logical())
	if err != nil {
		return 0, 0, err
	}
	path := t.in(d.mountpoint(p))
	if _, mounted, err := mountedAt(path); err != nil || !mounted {
		return -1, int64(size), err
	}
	space, err := measure(path)
	if err != nil {
		return 0, 0, err
	}
	return int64(space.Space.Used), int64(size), nil
}

func (d *lvmDriver) dropTree(ctx context.Context, p Pool, t tree) error {
	if err := d.unmountTree(ctx, d.run, p, t); err != nil {
		return err
	}
	for _, name := range []string{t.logical() + unfinished, t.logical()} {
		kept, err := d.removeLogical(ctx, p, d.group(p)+"/"+name)
		if err != nil {
			return err
		}
		if kept != "" {
			return api.Errorf(api.Conflict, "The instance or image %s cannot be removed: %s", t.name, kept).WithHint("rename it; nothing in it was touched")
		}
	}
	return nil
}
