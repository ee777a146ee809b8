package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
)

// AdoptedOwner returns the Owner under which a pool with any ID has the marker of p.
func (p Pool) AdoptedOwner() string { return adoptedOwner(p.key()) }

// PlanRename returns the configuration that a pool has under another name, or why RenamePool would fail. It changes nothing.
func (m *Manager) PlanRename(p Pool, name string) (map[string]string, error) {
	next := p
	next.Name, next.Config = name, collect.Merge(p.Config, nil)
	if name == p.Name {
		return next.Config, nil
	}
	for _, path := range []string{m.host.loopFile(next), m.host.mountpoint(next)} {
		if _, err := os.Lstat(path); err == nil {
			return nil, api.Errorf(api.Conflict, "'%s' already exists", path).WithHint("move it away")
		}
	}
	features := m.features(p)
	if _, mounted, err := mountedAt(m.host.mountpoint(p)); err != nil {
		return nil, err
	} else if mounted && features.SharesFilesystem { // the daemon has not mounted it, and could not do so after a reboot
		return nil, api.Errorf(api.Conflict, "A file system is mounted at '%s', so the pool cannot get another name", m.host.mountpoint(p)).
			WithHint("create a pool %q in the cluster first", p.Name)
	}
	if features.NameKey != "" {
		next.Config[features.NameKey] = p.backingName(features.NameKey)
	}
	for _, key := range []string{"source", "volatile.initial_source"} {
		if source := p.Config[key]; source != "" && m.host.isMountpoint(source, p) {
			next.Config[key] = m.host.mountpoint(next)
		} else if source != "" && resolve(source) == resolve(m.host.loopFile(p)) {
			next.Config[key] = m.host.loopFile(next)
		}
	}
	return next.Config, nil
}

// RenamePool moves the loop file and the directory of a pool to those of another name, also while its volumes are in use. next has
// the configuration from PlanRename. Repeating an interrupted call completes it.
func (m *Manager) RenamePool(ctx context.Context, before, next Pool) error {
	if before.Name == next.Name {
		return nil
	}
	return m.withPool(ctx, before, func(driver) error {
		resume, err := m.pauseProbes(ctx, before)
		if err != nil {
			return err
		}
		defer resume()
		m.background.preempt(ctx, before.Name)
		defer m.inUse.Lock(before.Name)()
		if owned, err := m.host.ownsLoop(before); err != nil {
			return err
		} else if owned {
			if err := renameExclusive(m.host.loopFile(before), m.host.loopFile(next)); err != nil {
				return err
			}
		}
		from, to := m.host.mountpoint(before), m.host.mountpoint(next)
		if err := m.host.moveMountpoint(ctx, from, to); err != nil || m.cfg.OnMove == nil {
			return err
		}
		return m.cfg.OnMove(from, to)
	})
}

// moveMountpoint renames the directory of a pool with the mounts below it. The kernel neither renames a mount point nor moves a mount
// with a shared parent, so a mount at the directory itself is bound to the new path.
func (h host) moveMountpoint(ctx context.Context, from, to string) error {
	_, mounted, err := mountedAt(from)
	if err != nil {
		return err
	}
	if !mounted && !exists(to) {
		return durable.IgnoreMissing(renameExclusive(from, to))
	}
	if mounted {
		if err := h.rebind(ctx, from, to); err != nil {
			return err
		}
	}
	kept, err := removeEmptyDir(from)
	if kept != "" {
		return api.Errorf(api.Conflict, "'%s' cannot become '%s', which already exists", from, to).WithHint("move that away")
	}
	return err
}

func (h host) rebind(ctx context.Context, from, to string) error {
	_, isBound, err := mountedAt(to)
	if err != nil {
		return err
	}
	if !isBound {
		if err := os.MkdirAll(to, 0o711); err != nil {
			return err
		}
		if _, err := h.run(ctx, "mount", "--bind", from, to); err != nil {
			return err
		}
	}
	_, err = h.run(ctx, "umount", "--lazy", "--no-mtab", from)
	return err
}

// renameExclusive renames a file within its directory, durably, unless the new name exists.
func renameExclusive(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) && !exists(to) { // ZFS before 2.2 lacks the flag
		err = unix.Rename(from, to)
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return durable.Sync(filepath.Dir(to))
}
