package storage

import (
	"context"
	"fmt"
	"slices"
)

// lvmProbeVolume returns the logical volume that the probe overwrites. It has no file system, which would stay read-only after
// the thin pool has been full. Overwriting its one block allocates nothing, and so changes no metadata.
func lvmProbeVolume() Volume {
	v := lvmRecordVolume("records-probe")
	v.Config = map[string]string{"size": "4MiB"}
	return v
}

func (d *lvmDriver) CreateProbeDevice(ctx context.Context, p Pool) (path string, err error) {
	v := lvmProbeVolume()
	all, err := d.logicalVolumes(ctx, p)
	switch tags, found := all[logicalName(v)]; {
	case err != nil:
	case !found:
		err = d.createLogical(ctx, p, v)
	case !slices.Contains(tags, d.tag(p)):
		err = fmt.Errorf("the logical volume '%s' lacks the pool's tag", d.logical(p, v))
	}
	return d.device(p, v), err
}
