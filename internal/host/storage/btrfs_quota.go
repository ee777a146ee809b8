package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"
)

// errNoQuotas reports that a btrfs does not account for the space of its subvolumes.
var errNoQuotas = errors.New("quotas not enabled")

// enableQuotas turns on space accounting, and waits for the initial scan.
func (d *btrfsDriver) enableQuotas(ctx context.Context, p Pool) error {
	if _, err := d.run(ctx, "btrfs", "quota", "enable", d.root(p)); err != nil {
		return err
	}
	_, err := d.run(ctx, "btrfs", "quota", "rescan", "-W", d.root(p))
	return err
}

// setQuota limits a volume to quota bytes, or removes its limit if that is 0.
func (d *btrfsDriver) setQuota(ctx context.Context, p Pool, v Volume, quota uint64) error {
	limit := "none"
	if quota > 0 {
		limit = decimal(quota)
	}
	_, err := d.run(ctx, "btrfs", "qgroup", "limit", limit, v.pathIn(d.root(p)))
	return err
}

// checkQuota enables quotas, and refuses one below the space in use: the subvolume could not even delete a file.
func (d *btrfsDriver) checkQuota(ctx context.Context, p Pool, v Volume, quota uint64) error {
	if err := d.enableQuotas(ctx, p); err != nil {
		return err
	}
	path := v.pathIn(d.root(p))
	if _, err := d.run(ctx, "btrfs", "filesystem", "sync", path); err != nil { // dirty data are not accounted for
		return err
	}
	used, _, err := qgroupUsage(path, "referenced")
	if err != nil {
		return err
	}
	return checkFits(v, used, quota)
}

// qgroupUsage returns the "referenced" or "exclusive" bytes of a subvolume, and its limit, or 0 if it has none. It fails
// with errNoQuotas if quotas are disabled. It runs no tool, because a listing calls it for every container.
func qgroupUsage(path, measure string) (used, limit uint64, err error) {
	dir, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer dir.Close()
	// These are struct btrfs_ioctl_fs_info_args and struct btrfs_ioctl_ino_lookup_args of linux/btrfs.h.
	var info struct {
		_    [2]uint64
		fsid [16]byte
		_    [1024 - 32]byte
	}
	lookup := struct {
		tree, object uint64
		_            [4096 - 16]byte
	}{object: 256} // the root directory of any subvolume
	const fsInfo, inoLookup = 0x8400941f, 0xd0009412
	if err := ioctl(dir, fsInfo, unsafe.Pointer(&info)); err != nil {
		return 0, 0, fmt.Errorf("get the file system ID of %s: %w", path, err)
	}
	if err := ioctl(dir, inoLookup, unsafe.Pointer(&lookup)); err != nil {
		return 0, 0, fmt.Errorf("get the subvolume ID of %s: %w", path, err)
	}
	id := info.fsid
	groups := fmt.Sprintf("/sys/fs/btrfs/%x-%x-%x-%x-%x/qgroups", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	if _, err := os.Stat(groups); errors.Is(err, fs.ErrNotExist) {
		return 0, 0, errNoQuotas
	}
	group := filepath.Join(groups, fmt.Sprintf("0_%d", lookup.tree))
	used, err = readNumber(group, measure)
	if err != nil {
		return 0, 0, err
	}
	const hasLimit = 1 // BTRFS_QGROUP_LIMIT_MAX_RFER
	flags, err := readNumber(group, "limit_flags")
	if err != nil || flags&hasLimit == 0 {
		return used, 0, err
	}
	limit, err = readNumber(group, "max_referenced")
	return used, limit, err
}

func readNumber(dir, name string) (uint64, error) {
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
}
