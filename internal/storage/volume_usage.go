package storage

import (
	"context"
	"errors"
)

// A volumeMeter is a driver that can tell how full volumes are.
type volumeMeter interface {
	volumeUsage(ctx context.Context, p Pool, v Volume) (used int64, err error)
}

// VolumeUsage returns how many bytes a volume takes, or -1 if that is not known. It does not wait for changes of the pool.
func (m *Manager) VolumeUsage(ctx context.Context, p Pool, v Volume) (used int64, err error) {
	d, ok := m.drivers[p.Driver]
	if !ok {
		return 0, m.CheckDriver(ctx, p.Driver)
	}
	if err := m.present(ctx, d, p); err != nil {
		return 0, explain(err)
	}
	meter, ok := d.(volumeMeter)
	if !ok {
		return -1, nil
	}
	used, err = meter.volumeUsage(ctx, p, v)
	return used, explain(err)
}

// volumeUsage can only tell if the file system counts the space, which it does from the first size on.
func (d *btrfsDriver) volumeUsage(_ context.Context, p Pool, v Volume) (int64, error) {
	used, _, err := counted(d.volume(p, v))
	if errors.Is(err, errNoQuotas) {
		return -1, nil
	}
	return int64(used), err
}

func (d *zfsDriver) volumeUsage(ctx context.Context, p Pool, v Volume) (int64, error) {
	used, _, err := twoNumbers(d.run(ctx, "zfs", "get", "-H", "-p", "-o", "value", "used,available", d.volume(p, v)))
	return int64(used), err
}

// volumeUsage can only tell while the volume is mounted.
func (d *lvmDriver) volumeUsage(_ context.Context, p Pool, v Volume) (int64, error) {
	path := d.volumeMount(p, v)
	if _, mounted, err := mountedAt(path); err != nil || !mounted {
		return -1, err
	}
	space, err := measure(path)
	if err != nil {
		return 0, err
	}
	return int64(space.Space.Used), nil
}
