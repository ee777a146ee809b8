package backups

import (
	"incusd/api"
	"incusd/internal/durable"
)

const (
	// checkInterval is the number of bytes after which a guard looks at its disk again.
	checkInterval = 256 << 10
	// tolerance is how much other writers may take from a disk that is short of space before a transfer is blamed.
	tolerance = 4 << 20
)

// A guard stops a transfer that takes the last space of a disk. It observes the disk rather than the destination, which may
// be on it in several ways: as a directory, a subvolume, or a sparse loop file.
type guard struct {
	dir       string
	unchecked int
	// before is the disk at the start.
	before durable.Space
}

func newGuard(dir string) *guard {
	before, _ := durable.SpaceOf(dir) // add reports the error
	return &guard{dir: dir, before: before}
}

// GuardReserve returns the add method of a new guard of a directory's disk, for a transfer between pools.
func GuardReserve(dir string) (add func(n int) error) { return newGuard(dir).add }

// add accounts for n transferred bytes. It fails with api.DiskFull.
func (g *guard) add(n int) error {
	if g.unchecked += n; g.unchecked < checkInterval {
		return nil
	}
	g.unchecked = 0
	now, err := durable.SpaceOf(g.dir)
	if err != nil {
		return api.Errorf(api.Internal, "Cannot determine the free space of the database's disk: %v", err)
	}
	if now.Free < now.Headroom() && now.Free < g.before.Free-min(tolerance, g.before.Free/2) || now.NoInodes && !g.before.NoInodes {
		return errReserve(now)
	}
	return nil
}

func errReserve(disk durable.Space) error {
	return api.Errorf(api.DiskFull, "The disk of the database is nearly full; %d MiB of it must stay free", disk.Headroom()>>20).
		WithHint("free some space, or use a storage pool on another disk; for stored backups, set storage.backups_volume")
}
