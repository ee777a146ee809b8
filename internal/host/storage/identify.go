package storage

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// recoverHint is the next step when the source of a new pool already holds one.
const recoverHint = "to get back the instances and volumes of an existing storage pool, run incus admin recover"

// An Identifier is the part of a driver that recognizes a pool whose ID is unknown.
type Identifier interface {
	// IdentifyPool reads the marker on the source of a pool that is not in a loop file. It returns the marker's key, or ""
	// if there is none, and adds the keys that locate the pool to p.Config.
	IdentifyPool(ctx context.Context, p Pool) (key string, err error)
}

// OpenPool mounts the pool that is on the source in p.Config, whatever its ID and owner, so that its volumes and records
// can be read. It returns the pool with the Owner and the keys under which this host can adopt it. release undoes the
// mounting. OpenPool fails with api.NotFound if the source has no marker, or with the error of accept, which is called
// before anything is mounted under the pool's name.
func (m *Manager) OpenPool(ctx context.Context, p Pool, accept func(Pool) error) (found Pool, release func(), err error) {
	p.Config = collect.Merge(p.Config, nil)
	delete(p.Config, "source.wipe")
	delete(p.Config, "volatile.initial_source")
	wasPresent := false
	err = m.withPool(ctx, p, func(d driver) error {
		key, err := m.identify(ctx, d, p)
		if err != nil {
			return err
		}
		if key == "" {
			return api.Errorf(api.NotFound, "No %s storage pool was found at source %q", p.Driver, p.Config["source"]).
				WithHint("check the driver and the source, and that the disk is attached and mounted")
		}
		p.Owner = adoptedOwner(key)
		if err := accept(p); err != nil {
			return err
		}
		wasPresent = d.CheckPresent(ctx, p) == nil
		if err := d.MountPool(ctx, p); err != nil {
			return err
		}
		return d.CheckPresent(ctx, p)
	})
	return p, func() {
		ctx := context.WithoutCancel(ctx)
		var err error
		if !wasPresent {
			err = m.ReleasePool(ctx, p)
		} else if records := m.features(p).Records; records != nil { // containers may be running, so the pool itself stays
			err = m.host.unmountVolumes(ctx, p, *records)
		}
		if err != nil {
			m.cfg.Log.Warn("releasing a scanned storage pool failed", "pool", p.Name, "err", err)
		}
	}, err
}

// PoolOwner returns the Owner in the marker on a pool's source, if that marks a part of the same pool; otherwise "".
func (m *Manager) PoolOwner(ctx context.Context, p Pool) (owner string) {
	p.Config = collect.Merge(p.Config, nil)
	_ = m.withPool(ctx, p, func(d driver) error { // the caller's next access reports a source that cannot be read
		key, err := m.identify(ctx, d, p)
		if before, ok := strings.CutSuffix(key, "-"+p.ID); ok {
			owner = before
		}
		return err
	})
	return owner
}

// identify is IdentifyPool for any source. The name of a volume group or zpool stands for the pool's loop file if that exists.
func (m *Manager) identify(ctx context.Context, d driver, p Pool) (key string, err error) {
	nameKey := d.Features(p).NameKey
	source := p.Config["source"]
	if !d.Features(p).PlainDirectories && (m.host.isLoop(p) || nameKey != "" && !strings.Contains(source, "/")) {
		key = m.host.loopKey(p)
	}
	switch {
	case key != "":
		if nameKey != "" && p.isNamed() {
			p.Config[nameKey] = source
		} else if nameKey != "" {
			p.Config[nameKey] = cmp.Or(p.Config[nameKey], p.Name)
		}
		p.Config["source"] = m.host.loopFile(p)
		return key, nil
	case source == "" && nameKey != "":
		p.Config["source"] = cmp.Or(p.Config[nameKey], p.Name)
	case source == "":
		p.Config["source"] = m.host.mountpoint(p)
	case strings.HasPrefix(source, "-"), nameKey == "" && !filepath.IsAbs(source):
		return "", api.Errorf(api.ConfigInvalid, "Invalid source %q", source).
			WithHint("use an absolute path, or the name of a volume group or dataset")
	case m.host.inStateDir(source) && filepath.IsAbs(source) && !m.host.isMountpoint(source, p) && !m.host.isLoop(p):
		return "", api.Errorf(api.ConfigInvalid,
			"Source path '%s' is within the Incus directory, and is not that of a pool named %q", source, p.Name).
			WithHint("recover the pool under its original name")
	}
	return d.IdentifyPool(ctx, p)
}

// loopKey returns the key in the marker of the pool's loop file, or "".
func (h host) loopKey(p Pool) string {
	file, err := os.Lstat(h.loopFile(p))
	if err != nil {
		return ""
	}
	entries, _ := os.ReadDir(filepath.Dir(h.loopFile(p)))
	for _, e := range entries {
		key, isMarker := strings.CutPrefix(e.Name(), stagingPrefix)
		if info, err := e.Info(); err == nil && isMarker && os.SameFile(file, info) {
			return key
		}
	}
	return ""
}

func directoryKey(dir string) (string, error) {
	m, _, err := readMarker(dir)
	if m.ID == "" {
		return "", err
	}
	return m.key(), nil
}

func (d *dirDriver) IdentifyPool(_ context.Context, p Pool) (string, error) {
	return directoryKey(d.root(p))
}

func (d *btrfsDriver) IdentifyPool(ctx context.Context, p Pool) (string, error) {
	if d.isSubvolume(p) {
		return directoryKey(p.Config["source"])
	}
	label, err := d.labelOf(ctx, p.Config["source"])
	if key, ok := strings.CutPrefix(label, btrfsLabelPrefix); ok {
		return key, nil
	}
	return "", err
}

func (d *lvmDriver) IdentifyPool(ctx context.Context, p Pool) (string, error) {
	group := p.Config["source"]
	if !p.isNamed() {
		var err error
		if group, err = d.groupOf(ctx, group); err != nil || group == "" {
			return "", unlessAbsent(err)
		}
	}
	tags, err := d.tags(ctx, group)
	for _, tag := range tags {
		if key, ok := strings.CutPrefix(tag, tagPrefix); ok && !strings.HasPrefix(tag, createdTagPrefix) {
			p.Config["source"], p.Config["lvm.vg_name"] = group, group
			return key, nil
		}
	}
	return "", unlessAbsent(err)
}

// IdentifyPool imports the zpool briefly if necessary.
func (d *zfsDriver) IdentifyPool(ctx context.Context, p Pool) (key string, err error) {
	if !p.isNamed() && p.Config["zfs.pool_name"] == "" {
		return "", api.Errorf(api.ConfigInvalid, "A ZFS pool is identified by its name, not by the path '%s'", p.Config["source"]).
			WithHint("use the zpool or dataset as the source; zpool import lists the zpools on this host's disks")
	}
	name := d.dataset(p)
	p.Config["source"], p.Config["zfs.pool_name"] = name, name
	imported, err := d.importByName(ctx, p)
	if err != nil {
		return "", err
	}
	out, err := d.run(ctx, "zfs", "get", "-H", "-s", "local", "-o", "value", usedBy, name)
	err = unlessAbsent(d.confirmAbsence(ctx, name, err))
	if imported {
		err = errors.Join(err, d.export(ctx, p))
	}
	return strings.TrimSpace(out), err
}
