package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"incusd/api"
)

// lvmDriver makes a pool in a volume group, which is in a loop file, on a block device, or exists already. Volumes are
// logical volumes. They are thin ones unless lvm.use_thinpool is false. Everything that the driver makes has a tag of
// the pool from its beginning.
type lvmDriver struct {
	place
	run runner
}

// defaultThinPool is the name of the thin pool, unless lvm.thinpool_name is set.
const defaultThinPool = "IncusThinPool"

func (d *lvmDriver) available(ctx context.Context) (string, error) {
	if err := errors.Join(asRoot(), tools("lvm", "vgcreate", "lvcreate", "mkfs.ext4", "resize2fs", "losetup", "wipefs", "blkid", "unshare")); err != nil {
		return "", err
	}
	if err := loadModule(ctx, d.run, "dm-mod", "/proc/misc", "device-mapper"); err != nil {
		return "", err
	}
	out, err := d.run(ctx, "lvm", "version")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(out) {
		if name, version, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "LVM version" {
			return strings.TrimSpace(version), nil
		}
	}
	return strings.TrimSpace(out), nil
}

// group returns the name of the volume group.
func (d *lvmDriver) group(p Pool) string {
	switch {
	case p.Config["lvm.vg_name"] != "":
		return p.Config["lvm.vg_name"]
	case p.isNamed():
		return p.Config["source"]
	}
	return p.Name
}

func (d *lvmDriver) thinPool(p Pool) string {
	switch {
	case isOff(p.Config, "lvm.use_thinpool"):
		return ""
	case p.Config["lvm.thinpool_name"] != "":
		return p.Config["lvm.thinpool_name"]
	}
	return defaultThinPool
}

// tagPrefix is the beginning of the tags of all pools.
const tagPrefix = "incus-"

// tag returns the tag of the group that the pool uses, and of the thin pool and the volumes that it has made.
func (d *lvmDriver) tag(p Pool) string { return tagPrefix + p.key() }

// madeTag returns the second tag of a group that the pool has made itself. Only such a group is removed with the pool.
func (d *lvmDriver) madeTag(p Pool) string { return tagPrefix + "made-" + p.key() }

// tags lists the tags of a volume group or, if the name has a "/", of a logical volume. It fails if there is none of
// that name.
func (d *lvmDriver) tags(ctx context.Context, name string) ([]string, error) {
	tool, column := "vgs", "vg_tags"
	if strings.Contains(name, "/") {
		tool, column = "lvs", "lv_tags"
	}
	out, err := d.run(ctx, tool, "--noheadings", "-o", column, name)
	return strings.FieldsFunc(out, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }), err
}

func (d *lvmDriver) check(ctx context.Context, p Pool) error {
	group := d.group(p)
	tags, err := d.tags(ctx, group)
	if p.isNamed() {
		if err != nil {
			return api.Errorf(api.ConfigInvalid, "The volume group '%s' doesn't exist: %v", group, err)
		}
		return d.checkGroup(ctx, p, tags)
	}
	if err == nil {
		return api.Errorf(api.Conflict, "The volume group '%s' is there already", group).WithHint("choose another lvm.vg_name, or give the group as source")
	}
	if d.isLoop(p) {
		return d.checkLoop(p)
	}
	if !isBlockDevice(p.Config["source"]) {
		return api.Errorf(api.ConfigInvalid, "The source '%s' is neither a block device nor a volume group", p.Config["source"])
	}
	return checkDevice(ctx, d.run, p)
}

// checkGroup refuses an existing group that the pool cannot use.
func (d *lvmDriver) checkGroup(ctx context.Context, p Pool, tags []string) error {
	group := d.group(p)
	if at := slices.IndexFunc(tags, func(tag string) bool { return strings.HasPrefix(tag, tagPrefix) }); at >= 0 {
		return api.Errorf(api.Conflict, "The volume group '%s' is of another storage pool: it has the tag %s", group, tags[at]).
			WithHint("choose another group: the volumes of that storage pool are in this one")
	}
	count, err := d.run(ctx, "vgs", "--noheadings", "-o", "lv_count", group)
	if err != nil {
		return err
	}
	if strings.TrimSpace(count) != "0" && !isOn(p.Config, "lvm.vg.force_reuse") {
		return api.Errorf(api.ConfigInvalid, "The volume group '%s' isn't empty", group).WithHint("choose an empty one, or set lvm.vg.force_reuse=true")
	}
	_, err = d.hasThinPool(ctx, p)
	return err
}

// hasThinPool reports whether the pool uses a thin pool that existed before it. It fails if the name belongs to
// something else.
func (d *lvmDriver) hasThinPool(ctx context.Context, p Pool) (bool, error) {
	thin := d.thinPool(p)
	if thin == "" || !p.isNamed() {
		return false, nil
	}
	attributes, err := d.run(ctx, "lvs", "--noheadings", "-o", "lv_attr", d.group(p)+"/"+thin)
	if err != nil {
		return false, nil // if it is there all the same, lvcreate refuses to make it
	}
	if !strings.HasPrefix(strings.TrimSpace(attributes), "t") {
		return false, api.Errorf(api.ConfigInvalid, "The logical volume '%s/%s' is no thin pool", d.group(p), thin).WithHint("choose another lvm.thinpool_name")
	}
	return true, nil
}

func (d *lvmDriver) create(ctx context.Context, p Pool) (map[string]string, error) {
	group := d.group(p)
	chosen := map[string]string{"lvm.vg_name": group, "source": group}
	if p.isNamed() {
		if _, err := d.run(ctx, "vgchange", "--addtag", d.tag(p), group); err != nil {
			return nil, err
		}
	} else if err := d.createGroup(ctx, p, chosen); err != nil {
		return nil, err
	}
	thin := d.thinPool(p)
	if thin == "" {
		return chosen, nil
	}
	chosen["lvm.thinpool_name"] = thin
	if there, err := d.hasThinPool(ctx, p); err != nil || there {
		return chosen, err
	}
	return chosen, d.createThinPool(ctx, p, group, thin)
}

func (d *lvmDriver) createThinPool(ctx context.Context, p Pool, group, thin string) error {
	args := []string{"--yes", "--wipesignatures", "y", "--addtag", d.tag(p), "--thinpool", group + "/" + thin, "--extents", "100%FREE"}
	if size := p.Config["lvm.thinpool_metadata_size"]; size != "" {
		bytes, err := ParseSize(size)
		if err != nil {
			return err
		}
		args = append(args, "--poolmetadatasize", sectors(bytes))
	}
	striped, err := stripes(VolumeDefaults(p.Driver, api.VolumeBlock, p.Config))
	if err != nil {
		return err
	}
	_, err = d.run(ctx, "lvcreate", append(args, striped...)...)
	return err
}

// sectors returns a size as LVM accepts it: in bytes, and a multiple of 512.
func sectors(bytes uint64) string { return decimal(roundUp(bytes, 512)) + "B" }

// stripes returns the arguments that spread a logical volume over several disks. Thin volumes are spread like their
// thin pool. For the thin pool the values for new volumes count.
func stripes(config map[string]string) ([]string, error) {
	var args []string
	if count := config["lvm.stripes"]; count != "" {
		args = append(args, "--stripes", count)
	}
	if text := config["lvm.stripes.size"]; text != "" {
		size, err := ParseSize(text)
		if err != nil {
			return nil, err
		}
		args = append(args, "--stripesize", sectors(size))
	}
	return args, nil
}

func (d *lvmDriver) createGroup(ctx context.Context, p Pool, chosen map[string]string) error {
	device := p.Config["source"]
	if d.isLoop(p) {
		size, err := d.createLoop(p)
		if err != nil {
			return err
		}
		if device, err = d.attachLoop(ctx, d.run, p); err != nil {
			return err
		}
		maps.Copy(chosen, chosenSize(p, size))
		chosen["source"] = d.loopFile(p)
	} else if err := wipe(ctx, d.run, p); err != nil {
		return err
	}
	args := []string{"--addtag", d.tag(p), "--addtag", d.madeTag(p)}
	if size := p.Config["lvm.metadata_size"]; size != "" {
		bytes, err := ParseSize(size)
		if err != nil {
			return err
		}
		args = append(args, "--metadatasize", sectors(bytes))
	}
	_, err := d.run(ctx, "vgcreate", append(args, d.group(p), device)...)
	return err
}

func (d *lvmDriver) mount(ctx context.Context, p Pool) error {
	if d.isLoop(p) {
		if _, err := d.attachLoop(ctx, d.run, p); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "vgchange", "--activate", "y", d.group(p))
	return err
}

func (d *lvmDriver) present(ctx context.Context, p Pool) error {
	tags, err := d.tags(ctx, d.group(p))
	switch {
	case saysNotThere(err):
		return api.Errorf(api.Unavailable, "The volume group '%s' isn't there: %v", d.group(p), err).WithHint("attach its disk; the pool comes back by itself")
	case err == nil && !slices.Contains(tags, d.tag(p)):
		return api.Errorf(api.Unavailable, "The volume group '%s' isn't the storage pool %q: it lacks the tag %s", d.group(p), p.Name, d.tag(p)).
			WithHint("attach the right disk; the pool comes back by itself")
	}
	return err
}

func (d *lvmDriver) found(ctx context.Context, p Pool) bool { return d.present(ctx, p) == nil }

func (d *lvmDriver) release(ctx context.Context, p Pool) error {
	if err := d.unmountTrees(ctx, d.run, p); err != nil {
		return err
	}
	_, err := d.run(ctx, "vgchange", "--activate", "n", d.group(p))
	return err
}

func (d *lvmDriver) update(ctx context.Context, before, next Pool) (map[string]string, error) {
	return nil, d.growLoop(ctx, d.run, before, next, func(device string) error {
		if _, err := d.run(ctx, "pvresize", device); err != nil {
			return err
		}
		thin := d.thinPool(next)
		unused, err := d.run(ctx, "vgs", "--noheadings", "-o", "vg_free_count", d.group(next))
		if err != nil || thin == "" || strings.TrimSpace(unused) == "0" {
			return err
		}
		_, err = d.run(ctx, "lvextend", "--extents", "+100%FREE", d.group(next)+"/"+thin)
		return err
	})
}

// remove decides by the tags alone. The configuration may have changed, and name another group.
func (d *lvmDriver) remove(ctx context.Context, p Pool) (kept string, err error) {
	group := d.group(p)
	tags, err := d.tags(ctx, group)
	switch {
	case err != nil && !saysNotThere(err):
		return "", err
	case err != nil: // the group is not there
	case slices.Contains(tags, d.madeTag(p)):
		if err := d.unmountTrees(ctx, d.run, p); err != nil {
			return "", err
		}
		if _, err := d.run(ctx, "vgremove", "--force", group); err != nil {
			return "", err
		}
	case slices.Contains(tags, d.tag(p)):
		return d.emptyGroup(ctx, p)
	default:
		kept = fmt.Sprintf("the volume group '%s' has no tag of the pool's", group)
	}
	if d.isLoop(p) {
		also, err := d.removeLoop(ctx, d.run, p)
		return joinKept(kept, also), err
	}
	return kept, d.freeDevice(ctx, p)
}

// emptyGroup removes what the pool has made in a group that existed before it.
func (d *lvmDriver) emptyGroup(ctx context.Context, p Pool) (kept string, err error) {
	if err := d.unmountTrees(ctx, d.run, p); err != nil {
		return "", err
	}
	made, err := d.madeTrees(ctx, p)
	if err != nil {
		return "", err
	}
	for _, name := range made {
		if _, err := d.run(ctx, "lvremove", "--force", d.group(p)+"/"+name); err != nil {
			return "", err
		}
	}
	if thin := d.thinPool(p); thin != "" {
		if kept, err = d.removeLogical(ctx, p, d.group(p)+"/"+thin); err != nil {
			return kept, err
		}
	}
	_, err = d.run(ctx, "vgchange", "--deltag", d.tag(p), d.group(p))
	return kept, err
}

// removeLogical removes a thin pool or a volume, if the pool has made it.
func (d *lvmDriver) removeLogical(ctx context.Context, p Pool, name string) (kept string, err error) {
	tags, err := d.tags(ctx, name)
	switch {
	case saysNotThere(err):
		return "", nil // it is not there
	case err != nil:
		return "", err
	case !slices.Contains(tags, d.tag(p)):
		return fmt.Sprintf("the logical volume '%s' has no tag of the pool's", name), nil
	}
	_, err = d.run(ctx, "lvremove", "--force", name)
	return "", err
}

// freeDevice removes the physical volume from the pool's block device, if it belongs to no group and so has no data.
func (d *lvmDriver) freeDevice(ctx context.Context, p Pool) error {
	device := p.asked()
	if !strings.HasPrefix(device, "/") {
		return nil
	}
	group, err := d.run(ctx, "pvs", "--noheadings", "-o", "vg_name", device)
	if saysNotThere(err) || err == nil && strings.TrimSpace(group) != "" {
		return nil // it is not a physical volume, or it belongs to a group
	}
	if err != nil {
		return err
	}
	_, err = d.run(ctx, "pvremove", "--yes", device)
	return err
}

func (d *lvmDriver) resources(ctx context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	args := []string{"vgs", "--noheadings", "--nosuffix", "--units", "b", "-o", "vg_size,vg_free", d.group(p)}
	thin := d.thinPool(p)
	if thin != "" {
		args = []string{"lvs", "--noheadings", "--nosuffix", "--units", "b", "-o", "lv_size,data_percent", d.group(p) + "/" + thin}
	}
	out, err := d.run(ctx, args[0], args[1:]...)
	if err != nil {
		return nil, err
	}
	fields := strings.Fields(out)
	if len(fields) != 2 {
		return nil, fmt.Errorf("%s: two numbers are needed in %q", args[0], out)
	}
	total, err := strconv.ParseFloat(fields[0], 64)
	other, err2 := strconv.ParseFloat(fields[1], 64)
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	used := total - other
	if thin != "" {
		used = total * other / 100
	}
	return &api.ResourcesStoragePool{Space: api.ResourcesStoragePoolSpace{Used: uint64(used), Total: uint64(total)}}, nil
}

// logical returns the name of a volume in the group. Dashes are doubled, as the tools of LVM do it.
func (d *lvmDriver) logical(v Volume) string {
	return volumesFolder + "_" + strings.ReplaceAll(v.directory(), "-", "--")
}

func (d *lvmDriver) checkVolume(ctx context.Context, p Pool, v Volume) error {
	if v.ContentType != api.VolumeBlock {
		if err := tools("mkfs." + filesystem(v.Config)); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", "block.filesystem", err).WithHint("install it on this member, or choose another file system")
		}
	}
	name := d.group(p) + "/" + d.logical(v)
	if _, err := d.tags(ctx, name); err == nil {
		return api.Errorf(api.Conflict, "The storage volume %q cannot be made: the logical volume '%s' is there already", v.Name, name).
			WithHint("rename it, or choose another name; nothing in it was touched")
	}
	return nil
}

// filesystem returns the type of a volume's file system.
func filesystem(config map[string]string) string { return cmp.Or(config["block.filesystem"], "ext4") }

// mkfs has the commands that make the file systems. Their options keep them from writing to unused space, which would
// take room in a thin pool.
var mkfs = map[string][]string{
	"ext4":  {"mkfs.ext4", "-q", "-E", "nodiscard"},
	"xfs":   {"mkfs.xfs", "-q", "-K"},
	"btrfs": {"mkfs.btrfs", "--quiet", "--nodiscard"},
}

func (d *lvmDriver) createVolume(ctx context.Context, p Pool, v Volume) error {
	size, err := blockSize(v)
	if err != nil {
		return err
	}
	if err := d.createLogical(ctx, p, d.logical(v), size, v.Config); err != nil || v.ContentType == api.VolumeBlock {
		return err
	}
	if err := d.format(ctx, d.device(p, v), v.Config); err != nil {
		return err
	}
	return d.setInitialOn(ctx, d.run, v, filesystem(v.Config), d.device(p, v))
}

// createLogical makes a logical volume with the pool's tag.
func (d *lvmDriver) createLogical(ctx context.Context, p Pool, name string, size uint64, config map[string]string) error {
	args := []string{"--yes", "--wipesignatures", "y", "--addtag", d.tag(p), "--name", name}
	if thin := d.thinPool(p); thin != "" {
		args = append(args, "--virtualsize", sectors(size), "--thinpool", d.group(p)+"/"+thin)
	} else {
		striped, err := stripes(config)
		if err != nil {
			return err
		}
		args = append(append(args, striped...), "--size", sectors(size), d.group(p))
	}
	_, err := d.run(ctx, "lvcreate", args...)
	return err
}

// format makes the file system that config names.
func (d *lvmDriver) format(ctx context.Context, device string, config map[string]string) error {
	command := append(slices.Clone(mkfs[filesystem(config)]), device)
	_, err := d.run(ctx, command[0], command[1:]...)
	return err
}

func (d *lvmDriver) device(p Pool, v Volume) string { return d.deviceOf(p, d.logical(v)) }

func (d *lvmDriver) deviceOf(p Pool, logical string) string {
	return filepath.Join("/dev", d.group(p), logical)
}

func (d *lvmDriver) updateVolume(ctx context.Context, p Pool, before, next Volume) error {
	to := d.logical(next)
	from, err := whereIs(next, d.logical(before), to, func(volume string) error {
		_, err := d.tags(ctx, d.group(p)+"/"+volume)
		return err
	})
	if err != nil {
		return err
	}
	size, resized, err := newSize(before, next)
	if err != nil {
		return err
	}
	extend := false
	if resized {
		now, unit, err := d.volumeSize(ctx, d.group(p)+"/"+from)
		if err != nil {
			return err
		}
		size = roundUp(size, unit)
		if err := checkGrowth(next, now, size); err != nil {
			return err
		}
		extend = size > now
	}
	const key = "block.mount_options"
	if err := remount(ctx, d.run, d.volumeMount(p, before), key, withDiscard(before.Config[key]), withDiscard(next.Config[key])); err != nil {
		return err
	}
	if from != to {
		if err := unmount(ctx, d.run, d.volumeMount(p, before)); err != nil {
			return err
		}
		if _, err := d.run(ctx, "lvrename", d.group(p), from, to); err != nil {
			return err
		}
	}
	if extend {
		if err := d.extend(ctx, p, to, size); err != nil {
			return err
		}
	}
	if !resized || next.ContentType == api.VolumeBlock {
		return nil
	}
	return d.growFilesystem(ctx, d.device(p, next)) // an interrupted resize may have extended only the volume
}

// volumeSize returns the size of a logical volume, and the unit of which the size is a multiple, both in bytes.
func (d *lvmDriver) volumeSize(ctx context.Context, name string) (size, unit uint64, err error) {
	return twoNumbers(d.run(ctx, "lvs", "--noheadings", "--nosuffix", "--units", "b", "-o", "lv_size,vg_extent_size", name))
}

// extend enlarges a logical volume. The new size is durable before a file system can depend on it.
func (d *lvmDriver) extend(ctx context.Context, p Pool, logical string, size uint64) error {
	_, err := d.run(ctx, "lvextend", "--size", decimal(size)+"B", d.group(p)+"/"+logical)
	return syncAfter(ctx, d, p, err)
}

// growCommands has the scripts that grow a file system, which is mounted at $0, to the size of its device $1.
var growCommands = map[string]string{
	"ext4":  `resize2fs "$1"`,
	"xfs":   `xfs_growfs "$0"`,
	"btrfs": `btrfs filesystem resize max "$0"`,
}

// growFilesystem grows a file system, mounted or not, to the size of its device. lvextend --resizefs cannot grow btrfs,
// prompts for an unmounted xfs, and cannot resume after an interruption.
func (d *lvmDriver) growFilesystem(ctx context.Context, device string) error {
	kind, err := d.kindOf(ctx, device)
	if err != nil {
		return err
	}
	command, ok := growCommands[kind]
	if !ok {
		return fmt.Errorf("grow %s: unsupported file system %q", device, kind)
	}
	return d.inMount(ctx, d.run, kind, device, command+` && sync -f "$0"`, device)
}

// kindOf returns the type of the file system on a device.
func (d *lvmDriver) kindOf(ctx context.Context, device string) (string, error) {
	kind, err := d.run(ctx, "blkid", "--probe", "--output", "value", "--match-tag", "TYPE", device)
	return strings.TrimSpace(kind), err
}

func (d *lvmDriver) removeVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	if err := unmount(ctx, d.run, d.volumeMount(p, v)); err != nil {
		return "", err
	}
	return d.removeLogical(ctx, p, d.group(p)+"/"+d.logical(v))
}
