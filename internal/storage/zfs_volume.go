package storage

import (
	"context"
	"slices"
	"strings"

	"incusd/api"
)

// The trees of the driver zfs are datasets. Instances are clones of a snapshot of their image.

// unpacked is the snapshot of an image from which instances are cloned.
const unpacked = "@unpacked"

// copySnapshot returns the snapshot of an instance from which the tree to is copied.
func copySnapshot(to tree) string { return "@copy-" + to.name }

func (d *zfsDriver) clones(Pool) bool { return true }

func (d *zfsDriver) instant(Pool) bool { return true }

func (d *zfsDriver) rootSize(p Pool, r Root) (uint64, error) { return limitOf(p, r) }

func (d *zfsDriver) tree(p Pool, t tree) string { return d.dataset(p) + "/" + t.String() }

// isThere reports whether there is a dataset or snapshot of that name.
func (d *zfsDriver) isThere(ctx context.Context, name string) (bool, error) {
	_, err := d.run(ctx, "zfs", "list", "-H", "-o", "name", name)
	if saysNotThere(err) {
		return false, nil
	}
	return err == nil, err
}

func (d *zfsDriver) hasTree(ctx context.Context, p Pool, t tree) (bool, error) {
	return d.isThere(ctx, d.tree(p, t))
}

func (d *zfsDriver) names(ctx context.Context, p Pool, folder string) ([]string, error) {
	all, err := d.below(ctx, d.dataset(p)+"/"+folder)
	return slices.DeleteFunc(all, func(name string) bool { return strings.HasSuffix(name, deletedSuffix) }), err
}

// below lists the names of the datasets in a folder, which need not exist.
func (d *zfsDriver) below(ctx context.Context, folder string) ([]string, error) {
	if there, err := d.isThere(ctx, folder); err != nil || !there {
		return nil, err
	}
	out, err := d.run(ctx, "zfs", "list", "-H", "-d", "1", "-o", "name", folder)
	var found []string
	for line := range strings.Lines(out) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(line), folder+"/"); ok {
			found = append(found, name)
		}
	}
	return found, err
}

// makeFolder makes the dataset that has all trees of a kind below it, unless it is there.
func (d *zfsDriver) makeFolder(ctx context.Context, p Pool, folder string) error {
	name := d.dataset(p) + "/" + folder
	if there, err := d.isThere(ctx, name); err != nil || there {
		return err
	}
	return d.createParent(ctx, p, folder)
}

// createParent creates the dataset from which the volumes or trees of a kind inherit their properties.
func (d *zfsDriver) createParent(ctx context.Context, p Pool, kind string) error {
	name := d.dataset(p) + "/" + kind
	_, err := d.run(ctx, "zfs", "create", "-p", "-o", "mountpoint=none", "-o", "acltype=posixacl", "-o", "xattr=sa", "-o", madeBy+"="+p.key(), name)
	if says(err, "already exists") { // -p does not cover a concurrent creation
		return nil
	}
	return err
}

func (d *zfsDriver) makeTree(ctx context.Context, p Pool, t tree, size uint64, fill filler) error {
	if err := d.makeFolder(ctx, p, t.folder); err != nil {
		return err
	}
	begun := d.tree(p, t) + unfinished
	if _, err := d.run(ctx, "zfs", treeArgs(p, "create", begun)...); err != nil {
		return err
	}
	if err := d.fillTree(ctx, d.run, p, t, "zfs", "", begun, fill); err != nil {
		return err
	}
	if t.folder == imagesFolder {
		if _, err := d.run(ctx, "zfs", "snapshot", begun+unpacked); err != nil {
			return err
		}
	}
	return d.finishTree(ctx, p, t, size)
}

// treeArgs returns the arguments of a zfs subcommand that creates a tree.
func treeArgs(p Pool, subcommand string, operands ...string) []string {
	args := []string{subcommand, "-o", madeBy + "=" + p.key(), "-o", "mountpoint=legacy"}
	if size, _ := sizeOf(p.Config, volumePrefix+"zfs.blocksize"); size > 0 { // validated with the pool
		args = append(args, "-o", "recordsize="+decimal(size))
	}
	return append(args, operands...)
}

// finishTree sets the size of a tree, and gives it its own name.
func (d *zfsDriver) finishTree(ctx context.Context, p Pool, t tree, size uint64) error {
	begun := d.tree(p, t) + unfinished
	if size > 0 {
		if err := d.limitDataset(ctx, begun, d.treeConfig(p, size)); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "zfs", "rename", begun, d.tree(p, t))
	return err
}

// treeConfig returns the keys that a tree has in common with a volume.
func (d *zfsDriver) treeConfig(p Pool, size uint64) map[string]string {
	return merged(VolumeDefaults(p.Driver, api.VolumeFilesystem, p.Config), map[string]string{"size": decimal(size)})
}

func (d *zfsDriver) cloneTree(ctx context.Context, p Pool, from, to tree, size uint64) error {
	if err := d.makeFolder(ctx, p, to.folder); err != nil {
		return err
	}
	if err := d.checkQuota(ctx, p, d.tree(p, from), "the instance", size); err != nil {
		return err
	}
	var err error
	if from.folder == imagesFolder {
		err = d.clone(ctx, p, d.tree(p, from)+unpacked, to)
	} else {
		err = d.copyInstance(ctx, p, from, to)
	}
	if err != nil {
		return err
	}
	return d.finishTree(ctx, p, to, size)
}

// clone creates an unfinished tree as a clone of a snapshot.
func (d *zfsDriver) clone(ctx context.Context, p Pool, snapshot string, to tree) error {
	_, err := d.run(ctx, "zfs", treeArgs(p, "clone", snapshot, d.tree(p, to)+unfinished)...)
	return err
}

// copyInstance creates an unfinished tree from an instance, as zfs.clone_copy says. The temporary tree of SendRoot is
// always a clone.
func (d *zfsDriver) copyInstance(ctx context.Context, p Pool, from, to tree) error {
	snapshot := d.tree(p, from) + copySnapshot(to)
	if _, err := d.run(ctx, "zfs", "snapshot", snapshot); err != nil {
		return err
	}
	create := d.clone
	if to.folder == instancesFolder && (isOff(p.Config, "zfs.clone_copy") || rebases(p)) {
		create = d.replicate
	}
	if err := create(ctx, p, snapshot, to); err != nil {
		return err
	}
	_, err := d.run(ctx, "zfs", "destroy", "-d", snapshot) // deferred while it has a clone
	return err
}

func rebases(p Pool) bool { return p.Config["zfs.clone_copy"] == "rebase" }

// sendReceive is a script that sends the snapshot $1, incrementally from $2 unless that is empty, to the zfs command in
// the remaining arguments. The receiver fails if the sender does.
const sendReceive = `snapshot=$1 base=$2; shift 2; zfs send -L -c ${base:+-i "$base"} "$snapshot" | zfs "$@"`

// replicate creates an unfinished tree that does not depend on the snapshot. If the pool rebases copies, the tree is a
// clone of the source's image.
func (d *zfsDriver) replicate(ctx context.Context, p Pool, snapshot string, to tree) (err error) {
	base, target := "", d.tree(p, to)+unfinished
	if rebases(p) {
		if base, err = d.imageOf(ctx, snapshot); err != nil {
			return err
		}
	}
	args := append([]string{"-c", sendReceive, "sh", snapshot, base}, treeArgs(p, "receive", "-u", target)...)
	if _, err := d.run(ctx, "sh", args...); err != nil {
		return err
	}
	return d.destroy(ctx, target+copySnapshot(to))
}

// imageOf returns the image snapshot from which a snapshot descends, or "" if there is none.
func (d *zfsDriver) imageOf(ctx context.Context, snapshot string) (string, error) {
	dataset, _, _ := strings.Cut(snapshot, "@")
	switch origin, err := d.property(ctx, dataset, "origin"); {
	case err != nil || !strings.Contains(origin, "@"):
		return "", err
	case strings.HasSuffix(origin, unpacked):
		return origin, nil
	default:
		return d.imageOf(ctx, origin)
	}
}

func (d *zfsDriver) openTree(ctx context.Context, p Pool, t tree) (string, error) {
	path := t.in(d.mountpoint(p))
	return path, d.mountTree(ctx, d.run, p, path, "zfs", "", d.tree(p, t))
}

func (d *zfsDriver) limitTree(ctx context.Context, p Pool, t tree, size uint64) error {
	if _, total, err := d.treeUsage(ctx, p, t); err != nil || uint64(total) == size {
		return err
	}
	if err := d.checkQuota(ctx, p, d.tree(p, t), "the instance", size); err != nil {
		return err
	}
	return d.limitDataset(ctx, d.tree(p, t), d.treeConfig(p, size))
}

func (d *zfsDriver) treeUsage(ctx context.Context, p Pool, t tree) (used, total int64, err error) {
	properties := "used,quota"
	if isOn(p.Config, volumePrefix+"zfs.use_refquota") {
		properties = "referenced,refquota"
	}
	a, b, err := twoNumbers(d.run(ctx, "zfs", "get", "-H", "-p", "-o", "value", properties, d.tree(p, t)))
	return int64(a), int64(b), err
}
