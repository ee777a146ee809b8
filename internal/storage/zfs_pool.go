package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// zfsDriver makes a pool in a zpool, which is in a loop file or on a block device, or in an empty dataset. Volumes are
// datasets, and block volumes are zvols. Every dataset that the driver makes has properties of the pool from its
// beginning.
type zfsDriver struct {
	place
	run runner
}

func (d *zfsDriver) available(ctx context.Context) (string, error) {
	if err := errors.Join(asRoot(), tools("zfs", "zpool")); err != nil {
		return "", err
	}
	if err := loadFilesystem(ctx, d.run, "zfs"); err != nil {
		return "", err
	}
	out, err := d.run(ctx, "zfs", "version")
	if err != nil {
		return "", err
	}
	return moduleVersion(out), nil
}

// moduleVersion returns the version of the kernel module. The tool prints it on a line beside its own version.
func moduleVersion(printed string) string {
	for line := range strings.Lines(printed) {
		if version, ok := strings.CutPrefix(strings.TrimSpace(line), "zfs-kmod-"); ok {
			return version
		}
	}
	return strings.TrimSpace(printed)
}

// dataset returns the name of the dataset that has all volumes below it.
func (d *zfsDriver) dataset(p Pool) string {
	switch {
	case p.Config["zfs.pool_name"] != "":
		return p.Config["zfs.pool_name"]
	case p.isNamed():
		return p.Config["source"]
	}
	return p.Name
}

const (
	// usedBy is a property of the dataset that a pool uses. The datasets below inherit it.
	usedBy = "incus:pool"
	// madeBy is a property of each dataset that a pool has made. Only such datasets are removed with the pool.
	madeBy = "incus:made"
)

// has reports whether a dataset has this pool's key in the property, and has not inherited it. It fails if there is no
// such dataset.
func (d *zfsDriver) has(ctx context.Context, p Pool, property, name string) (bool, error) {
	out, err := d.run(ctx, "zfs", "get", "-H", "-s", "local", "-o", "value", property, name)
	return strings.TrimSpace(out) == p.key(), err
}

// property returns a property of a dataset; "-" if it has no value.
func (d *zfsDriver) property(ctx context.Context, dataset, name string) (string, error) {
	out, err := d.run(ctx, "zfs", "get", "-H", "-p", "-o", "value", name, dataset)
	return strings.TrimSpace(out), err
}

func (d *zfsDriver) check(ctx context.Context, p Pool) error {
	name := d.dataset(p)
	if p.isNamed() {
		return d.checkDataset(ctx, name)
	}
	if _, err := d.run(ctx, "zpool", "list", name); err == nil {
		return api.Errorf(api.Conflict, "The zpool '%s' is there already", name).WithHint("choose another zfs.pool_name, or give the zpool as source")
	}
	if d.isLoop(p) {
		return d.checkLoop(p)
	}
	if !isBlockDevice(p.Config["source"]) {
		return api.Errorf(api.ConfigInvalid, "The source '%s' is neither a block device nor a dataset", p.Config["source"])
	}
	return checkDevice(ctx, d.run, p)
}

// checkDataset refuses a dataset that the pool cannot use, or cannot make.
func (d *zfsDriver) checkDataset(ctx context.Context, name string) error {
	over := name // an existing dataset: this one, or the one in which it is made
	out, err := d.run(ctx, "zfs", "list", "-H", "-r", "-o", "name", name)
	parent, _, below := cutLast(name, "/")
	switch {
	case err == nil && len(strings.Fields(out)) > 1:
		return api.Errorf(api.ConfigInvalid, "The dataset '%s' isn't empty", name).WithHint("choose an empty one, or one that does not exist; nothing in it was touched")
	case err != nil && !below:
		return api.Errorf(api.ConfigInvalid, "The zpool '%s' doesn't exist: %v", name, err)
	case err != nil:
		over = parent
	}
	owner, err := d.run(ctx, "zfs", "get", "-H", "-o", "value", usedBy, over)
	if err != nil {
		return api.Errorf(api.ConfigInvalid, "The dataset '%s' doesn't exist: %v", over, err).WithHint("make it first; the pool's dataset is made in it")
	}
	if owner = strings.TrimSpace(owner); owner != "" && owner != "-" {
		return api.Errorf(api.Conflict, "The dataset '%s' is of another storage pool, or lies in one: its property %s is %s", name, usedBy, owner).
			WithHint("choose another dataset: the volumes of that storage pool are in this one")
	}
	return nil
}

// cutLast is like strings.Cut, but cuts at the last separator.
func cutLast(s, separator string) (before, after string, found bool) {
	at := strings.LastIndex(s, separator)
	if at < 0 {
		return s, "", false
	}
	return s[:at], s[at+len(separator):], true
}

func (d *zfsDriver) create(ctx context.Context, p Pool) (map[string]string, error) {
	name := d.dataset(p)
	chosen := map[string]string{"zfs.pool_name": name, "source": name}
	if p.isNamed() {
		if err := d.takeDataset(ctx, p, name); err != nil {
			return nil, err
		}
	} else if err := d.createPool(ctx, p, chosen); err != nil {
		return nil, err
	}
	return chosen, d.createParent(ctx, p, volumesFolder)
}

// takeDataset marks an existing dataset, or makes a new one.
func (d *zfsDriver) takeDataset(ctx context.Context, p Pool, name string) error {
	if _, err := d.run(ctx, "zfs", "list", "-H", name); err == nil {
		_, err = d.run(ctx, "zfs", "set", usedBy+"="+p.key(), name)
		return err
	}
	_, err := d.run(ctx, "zfs", "create", "-o", "mountpoint=legacy", "-o", usedBy+"="+p.key(), "-o", madeBy+"="+p.key(), name)
	return err
}

func (d *zfsDriver) createPool(ctx context.Context, p Pool, chosen map[string]string) error {
	on := p.Config["source"]
	if d.isLoop(p) {
		size, err := d.createLoop(p)
		if err != nil {
			return err
		}
		on = d.loopFile(p)
		maps.Copy(chosen, chosenSize(p, size))
		chosen["source"] = on
	} else if err := wipe(ctx, d.run, p); err != nil {
		return err
	}
	_, err := d.run(ctx, "zpool", "create", "-m", "none", "-o", "autotrim=on", "-O", "compression=on", "-O", usedBy+"="+p.key(), "-O", madeBy+"="+p.key(), d.dataset(p), on)
	return err
}

func (d *zfsDriver) present(ctx context.Context, p Pool) error {
	ours, err := d.has(ctx, p, usedBy, d.dataset(p))
	switch {
	case saysNotThere(err):
		return api.Errorf(api.Unavailable, "The dataset '%s' isn't there: %v", d.dataset(p), err).WithHint("attach its disk; the pool comes back by itself")
	case err == nil && !ours:
		return api.Errorf(api.Unavailable, "The dataset '%s' isn't the storage pool %q: its property %s is not %s", d.dataset(p), p.Name, usedBy, p.key()).
			WithHint("attach the right disk; the pool comes back by itself")
	}
	return err
}

func (d *zfsDriver) update(ctx context.Context, before, next Pool) (map[string]string, error) {
	err := d.growLoop(ctx, d.run, before, next, func(string) error {
		_, err := d.run(ctx, "zpool", "online", "-e", d.dataset(next), d.loopFile(next))
		return err
	})
	if err == nil && before.Config["size"] != next.Config["size"] {
		_, err = d.run(ctx, "zpool", "sync", d.zpool(next)) // the expansion is asynchronous
	}
	return nil, err
}

// remove decides by the properties alone. The configuration may have changed, and name another dataset.
func (d *zfsDriver) remove(ctx context.Context, p Pool) (kept string, err error) {
	kept, err = d.removeDataset(ctx, p)
	if err != nil || !d.isLoop(p) {
		return kept, err
	}
	also, err := d.removeLoop(ctx, d.run, p)
	return joinKept(kept, also), err
}

func (d *zfsDriver) removeDataset(ctx context.Context, p Pool) (kept string, err error) {
	name := d.dataset(p)
	used, err := d.has(ctx, p, usedBy, name)
	switch {
	case saysNotThere(err):
		return "", nil // it is not there
	case err != nil:
		return "", err
	case !used:
		return fmt.Sprintf("the dataset '%s' has no property of the pool's", name), nil
	}
	if err := d.unmountTrees(ctx, d.run, p); err != nil {
		return "", err
	}
	made, err := d.has(ctx, p, madeBy, name)
	switch {
	case err != nil:
		return "", err
	case !made:
		return d.emptyDataset(ctx, p)
	case strings.Contains(name, "/"):
		return "", d.destroy(ctx, name)
	}
	_, err = d.run(ctx, "zpool", "destroy", "-f", name)
	return "", err
}

// emptyDataset removes what the pool has made in a dataset that existed before it.
func (d *zfsDriver) emptyDataset(ctx context.Context, p Pool) (kept string, err error) {
	name := d.dataset(p)
	for _, folder := range []string{instancesFolder, deletedFolder, imagesFolder, volumesFolder} { // clones go before what they are of
		also, err := d.destroyMade(ctx, p, name+"/"+folder)
		if kept = joinKept(kept, also); err != nil {
			return kept, err
		}
	}
	_, err = d.run(ctx, "zfs", "inherit", usedBy, name)
	return kept, err
}

// destroyMade destroys a dataset, if the pool has made it.
func (d *zfsDriver) destroyMade(ctx context.Context, p Pool, name string) (kept string, err error) {
	made, err := d.has(ctx, p, madeBy, name)
	switch {
	case saysNotThere(err):
		return "", nil // it is not there
	case err != nil:
		return "", err
	case !made:
		return fmt.Sprintf("the dataset '%s' has no property of the pool's", name), nil
	}
	return "", d.destroy(ctx, name)
}

func (d *zfsDriver) resources(ctx context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	used, left, err := twoNumbers(d.run(ctx, "zfs", "get", "-H", "-p", "-o", "value", "used,available", d.dataset(p)))
	if err != nil {
		return nil, err
	}
	return &api.ResourcesStoragePool{Space: api.ResourcesStoragePoolSpace{Used: used, Total: used + left}}, nil
}

func (d *zfsDriver) volume(p Pool, v Volume) string {
	return d.dataset(p) + "/" + volumesFolder + "/" + v.directory()
}

func (d *zfsDriver) checkVolume(ctx context.Context, p Pool, v Volume) error {
	if _, err := d.run(ctx, "zfs", "list", "-H", d.volume(p, v)); err == nil {
		return api.Errorf(api.Conflict, "The storage volume %q cannot be made: the dataset '%s' is there already", v.Name, d.volume(p, v)).
			WithHint("rename it, or choose another name; nothing in it was touched")
	}
	return nil
}

func (d *zfsDriver) createVolume(ctx context.Context, p Pool, v Volume) error {
	args := []string{"create", "-o", madeBy + "=" + p.key()}
	block, err := sizeOf(v.Config, "zfs.blocksize")
	if err != nil {
		return err
	}
	if v.ContentType == api.VolumeBlock {
		return d.createBlocks(ctx, p, v, args, block)
	}
	if block > 0 {
		args = append(args, "-o", "recordsize="+decimal(block))
	}
	if _, err := d.run(ctx, "zfs", append(args, "-o", "mountpoint=legacy", d.volume(p, v))...); err != nil {
		return err
	}
	if err := d.limit(ctx, p, v); err != nil {
		return err
	}
	return d.setInitialOn(ctx, d.run, v, "zfs", d.volume(p, v))
}

func (d *zfsDriver) createBlocks(ctx context.Context, p Pool, v Volume, args []string, block uint64) error {
	size, err := blockSize(v)
	if err != nil {
		return err
	}
	if !isOn(v.Config, "zfs.reserve_space") {
		args = append(args, "-s")
	}
	if block > 0 {
		args = append(args, "-o", "volblocksize="+decimal(block))
	}
	_, err = d.run(ctx, "zfs", append(args, "-V", decimal(roundUp(size, max(block, zvolUnit))), d.volume(p, v))...)
	return err
}

// zvolUnit is a multiple of every block size that zfs chooses by itself, in bytes. The size of a zvol must be a
// multiple of its block size.
const zvolUnit = 128 << 10

// sizeOf returns the value of a key in bytes, or 0 if it is not set.
func sizeOf(config map[string]string, key string) (uint64, error) {
	if config[key] == "" {
		return 0, nil
	}
	return ParseSize(config[key])
}

// limit sets the quota of a file system, and removes the limits that it had by other keys.
func (d *zfsDriver) limit(ctx context.Context, p Pool, v Volume) error {
	return d.limitDataset(ctx, d.volume(p, v), v.Config)
}

func (d *zfsDriver) limitDataset(ctx context.Context, name string, config map[string]string) error {
	size, err := sizeOf(config, "size")
	if err != nil {
		return err
	}
	limits := map[string]string{"quota": "none", "refquota": "none", "reservation": "none", "refreservation": "none"}
	if size > 0 {
		prefix := ""
		if isOn(config, "zfs.use_refquota") {
			prefix = "ref"
		}
		limits[prefix+"quota"] = decimal(size)
		if isOn(config, "zfs.reserve_space") {
			limits[prefix+"reservation"] = decimal(size)
		}
	}
	args := []string{"set"}
	for _, limit := range slices.Sorted(maps.Keys(limits)) {
		args = append(args, limit+"="+limits[limit])
	}
	_, err = d.run(ctx, "zfs", append(args, name)...)
	if says(err, "size is less than current") {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", "size", err).WithHint("choose a larger size")
	}
	return err
}

// checkQuota refuses a new or lower quota that is below the data in a dataset. ZFS itself ignores the data that a clone
// shares with its origin, and data that are not written yet.
func (d *zfsDriver) checkQuota(ctx context.Context, p Pool, dataset, subject string, size uint64) error {
	if size == 0 {
		return nil
	}
	quota, refquota, err := twoNumbers(d.property(ctx, dataset, "quota,refquota"))
	if current := max(quota, refquota); err != nil || current > 0 && size >= current {
		return err
	}
	if _, err := d.run(ctx, "zpool", "sync", d.zpool(p)); err != nil {
		return err
	}
	referenced, err := d.property(ctx, dataset, "referenced")
	if err != nil {
		return err
	}
	used, err := strconv.ParseUint(referenced, 10, 64)
	if err != nil {
		return err
	}
	return checkFits(subject, used, size)
}

func (d *zfsDriver) updateVolume(ctx context.Context, p Pool, before, next Volume) error {
	to := d.volume(p, next)
	from, err := whereIs(next, d.volume(p, before), to, func(dataset string) error {
		_, err := d.run(ctx, "zfs", "list", "-H", dataset)
		return err
	})
	if err != nil {
		return err
	}
	size, err := d.newVolsize(ctx, from, before, next)
	if err != nil {
		return err
	}
	if quota, resized, _ := newSize(before, next); resized && next.ContentType != api.VolumeBlock {
		if err := d.checkQuota(ctx, p, from, fmt.Sprintf("the volume %q", next.Name), quota); err != nil {
			return err
		}
	}
	if from != to {
		if err := unmount(ctx, d.run, d.volumeMount(p, before)); err != nil {
			return err
		}
		if _, err := d.run(ctx, "zfs", "rename", from, to); err != nil {
			return err
		}
	}
	if size > 0 {
		if _, err := d.run(ctx, "zfs", "set", "volsize="+decimal(size), to); err != nil {
			return err
		}
	}
	return d.updateProperties(ctx, p, before, next)
}

// newVolsize returns the new size of a zvol, or 0 if the size does not change. It refuses a smaller size, since zfs
// would cut off the data behind it without a warning.
func (d *zfsDriver) newVolsize(ctx context.Context, name string, before, next Volume) (uint64, error) {
	size, resized, err := newSize(before, next)
	if err != nil || !resized || next.ContentType != api.VolumeBlock {
		return 0, err
	}
	now, block, err := twoNumbers(d.run(ctx, "zfs", "get", "-H", "-p", "-o", "value", "volsize,volblocksize", name))
	if err != nil {
		return 0, err
	}
	size = roundUp(size, max(block, zvolUnit))
	if err := checkGrowth(next, now, size); err != nil || size == now {
		return 0, err
	}
	return size, nil
}

// updateProperties changes what the other keys stand for.
func (d *zfsDriver) updateProperties(ctx context.Context, p Pool, before, next Volume) error {
	name := d.volume(p, next)
	if next.ContentType == api.VolumeBlock {
		if isOn(before.Config, "zfs.reserve_space") == isOn(next.Config, "zfs.reserve_space") {
			return nil
		}
		reserved := "none"
		if isOn(next.Config, "zfs.reserve_space") {
			reserved = "auto"
		}
		_, err := d.run(ctx, "zfs", "set", "refreservation="+reserved, name)
		return err
	}
	if text := next.Config["zfs.blocksize"]; text != before.Config["zfs.blocksize"] {
		args := []string{"inherit", "recordsize", name}
		if size, err := sizeOf(next.Config, "zfs.blocksize"); err != nil {
			return err
		} else if size > 0 {
			args = []string{"set", "recordsize=" + decimal(size), name}
		}
		if _, err := d.run(ctx, "zfs", args...); err != nil {
			return err
		}
	}
	return d.limit(ctx, p, next)
}

func (d *zfsDriver) removeVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	if err := unmount(ctx, d.run, d.volumeMount(p, v)); err != nil {
		return "", err
	}
	return d.destroyMade(ctx, p, d.volume(p, v))
}
