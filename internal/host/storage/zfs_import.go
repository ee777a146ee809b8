package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"incusd/api"
)

const (
	// foreignHost is part of zpool's message when it refuses an import because of the host ID.
	foreignHost = "in use from another system"
	// noSuchZpool is part of its message when it has scanned the disks, and none has the zpool.
	noSuchZpool = "no such pool available"
)

// zpool returns the name of the zpool that contains the pool's dataset.
func (d *zfsDriver) zpool(p Pool) string {
	name, _, _ := strings.Cut(d.dataset(p), "/")
	return name
}

func (d *zfsDriver) MountPool(ctx context.Context, p Pool) error {
	if _, err := d.importZpool(ctx, p); err != nil {
		return err
	}
	if err := d.upgrade(ctx, p); !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	return nil // a full pool must stay usable; the next start upgrades it
}

// importZpool makes the pool present, and reports whether it had to import the zpool.
func (d *zfsDriver) importZpool(ctx context.Context, p Pool) (imported bool, err error) {
	if imported, err = d.importByName(ctx, p); err != nil {
		return false, err
	}
	if err = d.CheckPresent(ctx, p); err != nil && imported { // another zpool has that name
		return false, errors.Join(err, d.export(ctx, p))
	}
	return imported, err
}

// importByName imports the zpool of the pool's name, unless it is imported, and reports whether it did.
func (d *zfsDriver) importByName(ctx context.Context, p Pool) (imported bool, err error) {
	name := d.zpool(p)
	if found, err := d.isListed(ctx, name); err != nil || found {
		return false, err
	}
	args := []string{"import"}
	if d.isLoop(p) {
		// No other host uses a file in the state directory, whichever host ID it records. A disk may be shared.
		args = append(args, "-f", "-d", d.loopFile(p))
	}
	switch _, err := d.run(ctx, "zpool", append(args, name)...); {
	case errorContains(err, foreignHost):
		return false, api.Errorf(api.Unavailable, "The zpool '%s' was last %s, or the host ID has changed", name, foreignHost).
			WithHint("make sure that no other host uses its disks, then run: zpool import -f %s", name)
	case errorContains(err, noSuchZpool):
		return false, api.Errorf(api.Unavailable, "The zpool '%s' cannot be imported: %v", name, err).
			WithHint("attach its disk; the pool recovers automatically")
	case err != nil:
		return false, fmt.Errorf("import the zpool '%s': %w", name, err)
	}
	return true, nil
}

// upgrade sets the properties that pools of earlier releases lack. acltype is set last and marks the upgrade as done, so
// an administrator's later changes are kept.
func (d *zfsDriver) upgrade(ctx context.Context, p Pool) error {
	volumes := d.dataset(p) + "/" + customDir
	acl, err := d.run(ctx, "zfs", "get", "-H", "-s", "local", "-o", "value", "acltype", volumes)
	if err != nil || strings.TrimSpace(acl) != "" {
		return err
	}
	ownsZpool, err := d.isMarked(ctx, p, createdBy, d.zpool(p))
	if ownsZpool {
		_, err = d.run(ctx, "zpool", "set", "autotrim=on", d.zpool(p))
	}
	if err != nil {
		return err
	}
	_, err = d.run(ctx, "zfs", "set", "xattr=sa", "acltype=posixacl", volumes)
	return err
}

// FindPool may have to import the zpool briefly to read its properties. A zpool that another host has not exported counts
// as found: MountPool then names the remedy, whereas creating a new pool would suggest wiping the disk.
func (d *zfsDriver) FindPool(ctx context.Context, p Pool) (bool, error) {
	imported, err := d.importZpool(ctx, p)
	if imported {
		err = d.export(ctx, p)
	}
	if errorContains(err, foreignHost) {
		return true, nil
	}
	return isPresent(err)
}

// ReleasePool does not export a zpool of which the pool is only one dataset.
func (d *zfsDriver) ReleasePool(ctx context.Context, p Pool) error {
	if err := d.unmountAll(ctx, p); err != nil || d.dataset(p) != d.zpool(p) {
		return err
	}
	return d.export(ctx, p)
}

// export exports the zpool, unless zfs.export is false.
func (d *zfsDriver) export(ctx context.Context, p Pool) error {
	if isOff(p.Config, "zfs.export") {
		return nil
	}
	_, err := d.run(ctx, "zpool", "export", d.zpool(p))
	return err
}
