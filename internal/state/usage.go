package state

import "github.com/hashicorp/go-memdb"

// A project's volume sizes and instance limits are summed incrementally on every change, so that checking one more of
// them takes constant time.

// usage sums up volumes, images and instances: how many there are, and how much space they have, in bytes.
type usage struct {
	key string
	// volumes and instances are how many there are. Instances that are being deleted do not count.
	volumes, instances int
	// images is how many images there are. They count for all pools together, since they are on none.
	images int
	// size is the total; deletingSize is that of the volumes and instances being deleted, and imageSize that of the
	// images.
	size, deletingSize, imageSize sum
	// snapshotSize and replicaSize are the parts of size that snapshots and replicas account for.
	snapshotSize, replicaSize sum
	// cpus, memory and processes are what the instances may use together. Those without a limit do not count.
	cpus, memory, processes sum
}

// usageTable holds the usage of each project, on all pools together and on each pool. It is derived from the
// entities, so it is neither in tables nor in snapshots.
var usageTable = &table[usage]{
	name:    "usage",
	indexes: []index[usage]{{name: primary, key: func(u *usage) string { return u.key }}},
}

func usageKey(project, pool string) string { return project + separator + pool }

// usageIn returns the usage of a project on a pool or, if that is empty, on all pools.
func usageIn(txn *memdb.Txn, project, pool string) usage {
	u, ok := usageTable.get(txn, primary, usageKey(project, pool))
	if !ok {
		return usage{key: usageKey(project, pool)}
	}
	return *u
}

// with returns u with the volume e added (n is 1) or removed (n is -1).
func (u usage) with(e *Entity, n int) usage {
	size, _ := e.volumeSize()
	u.volumes += n
	u.size = u.size.plus(size, n)
	if e.Deleting {
		u.deletingSize = u.deletingSize.plus(size, n)
	}
	return u
}

// accountVolume updates the usage when a row is added (n is 1) or removed (n is -1).
func (tx *transaction) accountVolume(e *Entity, n int) {
	if e.Kind != EntityVolume {
		return
	}
	for _, pool := range []string{"", e.Pool} {
		u := usageIn(tx.Txn, e.Project, pool).with(e, n)
		tx.storeUsage(&u)
	}
}

// accountImage updates the usage when the row of an image is added (n is 1) or removed (n is -1).
func (tx *transaction) accountImage(i *Image, n int) {
	u := usageIn(tx.Txn, i.Project, "").withImage(i, n)
	tx.storeUsage(&u)
}

func (u usage) withImage(i *Image, n int) usage {
	u.images += n
	u.size = u.size.plus(i.Size, n)
	u.imageSize = u.imageSize.plus(i.Size, n)
	return u
}

// subject names the kinds of objects that use the space, for messages.
func (u usage) subject() string {
	switch {
	case u.replicaSize != sum{}:
		return "disks and replicas"
	case u.snapshotSize != sum{}:
		return "disks and snapshots"
	case u.instances > 0 && u.images > 0:
		return "instances, volumes and images"
	case u.instances > 0:
		return "instances and volumes"
	case u.images > 0:
		return "volumes and images"
	}
	return "volumes"
}

// storeUsage stores a usage, or drops it if it is empty.
func (tx *transaction) storeUsage(u *usage) {
	if *u != (usage{key: u.key}) {
		usageTable.put(tx, u)
	} else if _, there := usageTable.get(tx.Txn, primary, u.key); there {
		usageTable.drop(tx, u)
	}
}

// A sum of sizes may overflow 64 bits, and must be exact again when it shrinks. Its value is high times 4 GiB, plus
// low.
type sum struct{ high, low int64 }

const (
	largest  = 1<<63 - 1
	fourGibi = 1 << 32
)

func (s sum) plus(size int64, n int) sum {
	return sum{s.high + int64(n)*(size/fourGibi), s.low + int64(n)*(size%fourGibi)}
}

// bytes returns the sum, or the largest 64-bit number if the sum is larger.
func (s sum) bytes() int64 {
	if s.high+s.low/fourGibi > largest/fourGibi {
		return largest
	}
	return s.high*fourGibi + s.low
}
