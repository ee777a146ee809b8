package storage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"incusd/api"
)

// A Root is the volume with the files of an instance: the folder rootfs, and beside it metadata.yaml and templates.
type Root struct {
	// ID is that of the instance. No other instance has or had it.
	ID string
	// Image is the fingerprint of the image from which the instance is made; "" for none.
	Image string
	// Size limits the space that the instance can take, such as "10GiB"; "0" is for no limit. If it is empty, a new
	// instance gets the pool's volume.size.
	Size string
	// EnforceSize is set if a project's disk limit depends on Size. A driver without quotas then refuses the size, which
	// it otherwise ignores.
	EnforceSize bool
}

// The trees of instances and of images lie in folders of these names in a pool.
const (
	instancesFolder = "containers"
	imagesFolder    = "images"
)

// unfinished ends the name of a tree that is not finished. No ID has a dot.
const unfinished = ".begun"

// A tree is the files of an instance, or those of an image from which instances are cloned.
//
// While a tree is made or removed it has another name. So a tree that has its own name is whole, wherever a crash was.
type tree struct{ folder, name string }

func (r Root) tree() tree { return tree{instancesFolder, r.ID} }

func (t tree) String() string { return t.folder + "/" + t.name }

// check refuses a name that could mean something to the file system or to a tool.
func (t tree) check() error {
	odd := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-'
	}
	if t.name == "" || t.name[0] == '-' || strings.ContainsFunc(t.name, odd) {
		return api.Errorf(api.NameInvalid, "Invalid ID or fingerprint %q", t.name)
	}
	return nil
}

// A filler writes the files of a tree into an empty folder.
type filler func(ctx context.Context, into string) error

// trees is the part of a driver that is about instances and images. Its methods are called for a pool that is present.
// Several may be called at once, but not for the same tree. A size is in bytes, and 0 means none.
type trees interface {
	// clones reports whether it is worth to keep an unpacked image in the pool.
	clones(p Pool) bool
	// instant reports whether cloneTree takes the files as they are at one moment, so that the instance may run on.
	instant(p Pool) bool
	// rootSize returns the size of an instance. It refuses a size that must be enforced if the driver cannot do so.
	rootSize(p Pool, r Root) (uint64, error)
	hasTree(ctx context.Context, p Pool, t tree) (bool, error)
	// names lists the trees in one of a pool's folders. The name of a tree that is not finished ends with unfinished.
	names(ctx context.Context, p Pool, folder string) ([]string, error)
	// makeTree and cloneTree leave a whole tree, or an error and remains that dropTree removes.
	makeTree(ctx context.Context, p Pool, t tree, size uint64, fill filler) error
	cloneTree(ctx context.Context, p Pool, from, to tree, size uint64) error
	// openTree returns the folder of a tree. It mounts the tree if that is needed.
	openTree(ctx context.Context, p Pool, t tree) (string, error)
	// limitTree durably gives a tree a size. It does nothing if the tree has that size.
	limitTree(ctx context.Context, p Pool, t tree, size uint64) error
	// treeUsage returns how many bytes a tree takes, or -1 if the driver cannot tell, and its size.
	treeUsage(ctx context.Context, p Pool, t tree) (used, total int64, err error)
	// dropTree removes a tree, or what is left of it. It is harmless if nothing is there.
	dropTree(ctx context.Context, p Pool, t tree) error
	// sync makes the completed changes of trees, of volumes and of the pool durable. It is also called after remove.
	sync(ctx context.Context, p Pool) error
}

// doTree carries out work on a tree of a pool that is present. Work on other trees goes on at the same time, and so do
// changes of the pool other than its removal.
func (m *Manager) doTree(ctx context.Context, p Pool, t tree, work func(trees) error) error {
	if err := t.check(); err != nil {
		return err
	}
	d, err := m.driver(ctx, p.Driver)
	if err != nil {
		return err
	}
	defer m.trees.RLock(p.Name)()
	defer m.trees.Lock(p.Name + "/" + t.String())()
	if err := m.present(ctx, d, p); err != nil {
		return explain(err)
	}
	return explain(work(d))
}

// CreateRoot makes the volume of an instance. unpack writes the files into the folder that it is given, which is empty but
// for the lost+found of some file systems. If the instance is made from an image, unpack is called once for each pool, and
// the instance gets a clone of the result where the driver can do that. Without unpack, the volume has an empty folder
// rootfs.
//
// Whatever fails, the volume is whole or absent. What a crash leaves is removed by the next call for the same ID.
// CreateRoot is harmless if the volume is there. It refuses a size with api.ConfigInvalid if the pool cannot keep to it.
func (m *Manager) CreateRoot(ctx context.Context, p Pool, r Root, unpack func(ctx context.Context, into string) error) error {
	if unpack == nil {
		unpack = emptyRoot
	}
	return m.doTree(ctx, p, r.tree(), func(d trees) error {
		size, err := d.rootSize(p, r)
		if err != nil {
			return err
		}
		return makeWhole(ctx, d, p, r.tree(), func() error {
			if r.Image == "" || !d.clones(p) {
				return d.makeTree(ctx, p, r.tree(), size, unpack)
			}
			return m.withImage(ctx, d, p, tree{imagesFolder, r.Image}, unpack, func(image tree) error {
				return d.cloneTree(ctx, p, image, r.tree(), size)
			})
		})
	})
}

// makeWhole makes a tree, unless it is there. It removes what a crash has left of it before, and what make leaves when
// it fails.
func makeWhole(ctx context.Context, d trees, p Pool, t tree, make func() error) error {
	if there, err := d.hasTree(ctx, p, t); err != nil || there {
		return syncAfter(ctx, d, p, err) // the daemon may have crashed before the flush
	}
	if err := d.dropTree(ctx, p, t); err != nil {
		return err
	}
	if err := syncAfter(ctx, d, p, make()); err != nil {
		return undo(err, d.dropTree(context.WithoutCancel(ctx), p, t))
	}
	return nil
}

// withImage calls use while the unpacked image is in the pool. If it is not there, one caller unpacks it, and the others
// wait.
func (m *Manager) withImage(ctx context.Context, d trees, p Pool, image tree, unpack filler, use func(image tree) error) error {
	if err := image.check(); err != nil {
		return err
	}
	lock := p.Name + "/" + image.String()
	ifThere := func() (there bool, err error) {
		defer m.trees.RLock(lock)()
		if there, err = d.hasTree(ctx, p, image); err != nil || !there {
			return there, err
		}
		return true, use(image)
	}
	fetch := func() error {
		defer m.trees.Lock(lock)()
		return makeWhole(ctx, d, p, image, func() error { return d.makeTree(ctx, p, image, 0, unpack) })
	}
	for { // the image may be deleted between the two steps
		if there, err := ifThere(); err != nil || there {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := fetch(); err != nil {
			return err
		}
	}
}

// CopyRoot makes the volume of an instance as a copy of another one on the same pool. It makes the same promises as
// CreateRoot, and fails with api.NotFound if the other one is not there.
//
// The other instance must be stopped or frozen where no snapshot is taken, which is on dir and sometimes on lvm. There
// one file is copied after the other, and a program in the instance could lead the copy out of its folder.
func (m *Manager) CopyRoot(ctx context.Context, p Pool, from, to Root) error {
	return m.doTree(ctx, p, to.tree(), func(d trees) error {
		size, err := d.rootSize(p, to)
		if err != nil {
			return err
		}
		return makeWhole(ctx, d, p, to.tree(), func() error {
			if err := mustHave(ctx, d, p, from); err != nil { // also if it is the same one, whose lock is taken
				return err
			}
			defer m.trees.RLock(p.Name + "/" + from.tree().String())()
			return d.cloneTree(ctx, p, from.tree(), to.tree(), size)
		})
	})
}

// MountRoot returns the folder that has the files of the instance. It fails with api.NotFound if they are not there.
func (m *Manager) MountRoot(ctx context.Context, p Pool, r Root) (path string, err error) {
	err = m.doTree(ctx, p, r.tree(), func(d trees) error {
		if err := mustHave(ctx, d, p, r); err != nil {
			return err
		}
		path, err = d.openTree(ctx, p, r.tree())
		return err
	})
	return path, err
}

func mustHave(ctx context.Context, d trees, p Pool, r Root) error {
	if there, err := d.hasTree(ctx, p, r.tree()); err != nil || there {
		return err
	}
	return api.Errorf(api.NotFound, "The files of the instance aren't in the storage pool %q (its ID is %s)", p.Name, r.ID).
		WithHint("restore the pool's disk, or delete the instance")
}

// DeleteRoot removes the files of an instance that does not run. It is harmless if only half of them is there, or
// nothing.
func (m *Manager) DeleteRoot(ctx context.Context, p Pool, r Root) error {
	return m.doTree(ctx, p, r.tree(), func(d trees) error { return syncAfter(ctx, d, p, d.dropTree(ctx, p, r.tree())) })
}

// ResizeRoot gives the instance the size that r has, also while it runs. If r has none, the instance keeps its size. It
// refuses a size that is too small for what is there. If the size is the one that the instance has, nothing is checked.
func (m *Manager) ResizeRoot(ctx context.Context, p Pool, r Root) error {
	return m.doTree(ctx, p, r.tree(), func(d trees) error {
		if err := mustHave(ctx, d, p, r); err != nil || r.Size == "" {
			return err
		}
		size, err := d.rootSize(p, r)
		if err != nil {
			return err
		}
		return d.limitTree(ctx, p, r.tree(), size)
	})
}

// RootUsage returns how many bytes the instance takes, or -1 if the driver cannot tell, and its size, or 0 if it has
// none. It does not wait for other work on the instance.
func (m *Manager) RootUsage(ctx context.Context, p Pool, r Root) (used, total int64, err error) {
	if err := r.tree().check(); err != nil {
		return 0, 0, err
	}
	d, ok := m.drivers[p.Driver]
	if !ok {
		return 0, 0, m.CheckDriver(ctx, p.Driver)
	}
	if err := m.present(ctx, d, p); err != nil {
		return 0, 0, explain(err)
	}
	used, total, err = d.treeUsage(ctx, p, r.tree())
	return used, total, explain(err)
}

// Images lists the fingerprints of the images that the pool keeps unpacked. One that is being unpacked, or that a crash has
// left half unpacked, counts too, and so does what a crash has left of SendRoot.
func (m *Manager) Images(ctx context.Context, p Pool) (fingerprints []string, err error) {
	d, err := m.driver(ctx, p.Driver)
	if err != nil {
		return nil, err
	}
	defer m.trees.RLock(p.Name)()
	if err := m.present(ctx, d, p); err != nil {
		return nil, explain(err)
	}
	names, err := d.names(ctx, p, imagesFolder)
	for _, name := range names {
		name = strings.TrimSuffix(name, unfinished)
		if _, isSent := m.sent.Load(name); !isSent {
			fingerprints = append(fingerprints, name)
		}
	}
	slices.Sort(fingerprints)
	return slices.Compact(fingerprints), explain(err)
}

// DeleteImage removes an unpacked image from the pool. The instances that were made from it stay as they are. It is
// harmless if the image is not there.
func (m *Manager) DeleteImage(ctx context.Context, p Pool, fingerprint string) error {
	image := tree{imagesFolder, fingerprint}
	return m.doTree(ctx, p, image, func(d trees) error { return syncAfter(ctx, d, p, d.dropTree(ctx, p, image)) })
}

// checkUnused refuses to remove a pool that has the files of instances.
func checkUnused(ctx context.Context, d driver, p Pool) error {
	if err := d.present(ctx, p); errors.Is(err, api.Unavailable) {
		return nil // nothing on its disk is removed
	} else if err != nil {
		return err
	}
	found, err := d.names(ctx, p, instancesFolder)
	found = slices.DeleteFunc(found, func(name string) bool { return strings.HasSuffix(name, unfinished) })
	if err != nil || len(found) == 0 {
		return err
	}
	slices.Sort(found)
	return api.Errorf(api.InUse, "The storage pool %q has the files of %d instances, such as %s", p.Name, len(found), found[0]).
		WithHint("delete these instances, or move them to another pool")
}

// checkFits refuses a size below the space that an instance or volume uses. subject names it in the message.
func checkFits(subject string, used, size uint64) error {
	if used > size {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %s has %d bytes in it", "size", subject, used).
			WithHint("remove what is not needed first, or choose a larger size")
	}
	return nil
}

// limitOf returns the size of an instance in bytes: its own, or the one that the pool has for new volumes.
func limitOf(p Pool, r Root) (uint64, error) {
	text := cmp.Or(r.Size, p.Config[volumePrefix+"size"])
	if text == "" {
		return 0, nil
	}
	return ParseSize(text)
}
