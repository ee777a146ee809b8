package state

import "github.com/hashicorp/go-memdb"

// The sizes of a project's volumes are added up whenever a volume changes, and so are the limits of its instances. So to
// check one more of them costs the same, however many there are.

// usage sums up volumes, images and instances: how many there are, and how much space they have, in bytes.
type usage struct {
	key string
	// volumes and instances are how many there are. Instances that are being deleted do not count.
	volumes, instances int
	// images is how many images there are. They count for all pools together, since they are on none.
	images int
	// size is that of everything together, going that of the volumes and instances that are being deleted, and imageSize
	// that of the images.
	size, going, imageSize sum
	// cpus, memory and processes are what the instances may use together. Those without a limit do not count.
	cpus, memory, processes sum
}

// usageTable has the usage of each project, on all pools together and on each pool. It is calculated from the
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
		u.going = u.going.plus(size, n)
	}
	return u
}

// noteUsage updates the usage when a row is added (n is 1) or removed (n is -1).
func (tx *transaction) noteUsage(e *Entity, n int) {
	if e.Kind != EntityVolume {
		return
	}
	for _, pool := range []string{"", e.Pool} {
		u := usageIn(tx.Txn, e.Project, pool).with(e, n)
		tx.keepUsage(&u)
	}
}

// noteImage updates the usage when the row of an image is added (n is 1) or removed (n is -1).
func (tx *transaction) noteImage(i *Image, n int) {
	u := usageIn(tx.Txn, i.Project, "").withImage(i, n)
	tx.keepUsage(&u)
}

func (u usage) withImage(i *Image, n int) usage {
	u.images += n
	u.size, u.imageSize = u.size.plus(i.Size, n), u.imageSize.plus(i.Size, n)
	return u
}

// words says what has the space.
func (u usage) words() string {
	switch {
	case u.instances > 0 && u.images > 0:
		return "instances, volumes and images"
	case u.instances > 0:
		return "instances and volumes"
	case u.images > 0:
		return "volumes and images"
	}
	return "volumes"
}

// keepUsage writes a usage, or drops it if there is nothing left that counts.
func (tx *transaction) keepUsage(u *usage) {
	if *u != (usage{key: u.key}) {
		usageTable.put(tx, u)
	} else if _, there := usageTable.get(tx.Txn, primary, u.key); there {
		usageTable.drop(tx, u)
	}
}

// A sum of sizes may be larger than a 64-bit number, and must be right again when it gets smaller. Its value is high
// times 4 GiB, plus low.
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
