package exports

import (
	"context"
	"os"
	"sync"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/workload/exports/format"
)

// spoolUsage has the bytes in the spools of this member, by project.
type spoolUsage struct {
	mu    sync.Mutex
	bytes map[string]int64
}

// add changes the usage of a project, unless it would grow beyond a limit.
func (u *spoolUsage) add(project string, n, limit int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if n > 0 && n > limit-u.bytes[project] {
		return false
	}
	u.bytes[project] += n
	if u.bytes[project] == 0 {
		delete(u.bytes, project)
	}
	return true
}

// A spoolDisk implements format.SpoolDisk for one import. The spools of a project together fit into the disk space that its
// limits leave.
type spoolDisk struct {
	ctx     context.Context
	service *Service
	project string
	// restricted also limits room to a quarter of the disk's free space, which other projects need.
	restricted bool
	// room and reserved are in bytes.
	room, reserved int64
	guard          *reserve.Guard
}

// Create creates the file where a stored backup would be, and deletes its name, so that a crash frees the space.
func (d *spoolDisk) Create() (*os.File, error) {
	dir, guard, err := d.service.cfg.Stored.scratch(d.ctx)
	if err != nil {
		return nil, err
	}
	d.guard = guard
	if d.restricted {
		space, err := durable.SpaceOf(dir)
		if err != nil {
			return nil, err
		}
		d.room = min(d.room, space.Free/4)
	}
	file, err := os.CreateTemp(dir, ".spool-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

func (d *spoolDisk) Reserve(n int64) error {
	if !d.service.spools.add(d.project, n, d.room) {
		return api.Errorf(api.ProjectLimit, "The archive needs a temporary copy, which exceeds the %d bytes of disk space left to project %q", d.room, d.project).
			WithHint("wait for other imports, or free space in the project; %s", format.SpoolHint)
	}
	d.reserved += n
	return d.guard.Spend(n)
}

func (d *spoolDisk) release() {
	d.service.spools.add(d.project, -d.reserved, 0)
	d.guard.Close()
	d.reserved, d.guard = 0, nil
}
