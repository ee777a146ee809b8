package format

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
)

const (
	// Rootfs is the directory of an instance that has its root file system.
	Rootfs = "rootfs"
	// maxMetadata bounds an instance's metadata.yaml, config.json and each template, in bytes. The daemon reads them into memory.
	maxMetadata = 1 << 20
	// holeFactor bounds the length of all files as a multiple of the limit. Holes take no space, but CPU time.
	holeFactor = 1024
)

// Unpack writes the files of a state into an empty directory, with the owners that a container sees. They may take limit
// bytes; 0 means no limit.
func (r *Reader) Unpack(ctx context.Context, s State, dir string, limit int64) error {
	u := &unpacker{top: r.Index.entry(s), isInstance: r.Index.Type == api.InstanceContainer}
	u.budget = budget{limit: limit, spare: &r.spareLength, guard: reserve.FromContext(ctx)}
	var err error
	if u.ids, err = r.Index.IDMap(s); err != nil {
		return err
	}
	if u.tree, err = archive.OpenTree(dir); err != nil {
		return err
	}
	defer u.tree.Close()
	u.tree.Budget, u.tree.Holes = &u.budget, true
	for {
		head, err := r.peek()
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if head == nil {
			break
		}
		name, ok := u.within(head.Name)
		if !ok {
			break
		}
		r.next = nil
		if err := u.add(name, head, r.content()); err != nil {
			return unpackError(err)
		}
	}
	if info, err := os.Lstat(filepath.Join(dir, Rootfs)); u.isInstance && (err != nil || !info.IsDir()) {
		return invalid("%s has no %s directory", u.top, Rootfs)
	}
	return unpackError(u.tree.Finish())
}

func unpackError(err error) error {
	switch {
	case err == nil, errors.As(err, new(*api.Error)), errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EROFS):
		return err // the pool has failed, not the archive
	case archive.IsFull(err):
		return api.Errorf(api.DiskFull, "The files of the archive do not fit: %.300v", err).WithHint("free space on the storage pool, choose another one, or set a larger size")
	}
	return api.Errorf(api.BadRequest, "The backup archive cannot be unpacked: %.300v", err).WithHint("export it again")
}

// An unpacker writes the entries of one state.
type unpacker struct {
	top        string // the state's directory in the archive
	isInstance bool
	tree       *archive.Tree
	ids        archive.IDMap
	budget     budget
}

// within returns the path of an entry relative to the state's directory.
func (u *unpacker) within(entry string) (string, bool) {
	if entry == u.top {
		return ".", true
	}
	return strings.CutPrefix(entry, u.top+"/")
}

func (u *unpacker) add(name string, head *tar.Header, content io.Reader) error {
	if err := u.budget.addLength(head); err != nil {
		return err
	}
	if !isID(head.Uid) || !isID(head.Gid) {
		return invalid("%.200q has an invalid owner", head.Name)
	}
	var link string
	if head.Typeflag == tar.TypeLink {
		var ok bool
		link, ok = u.within(path.Clean(head.Linkname))
		if !ok || u.isInstance && !inRootfs(link) {
			return escapes(head.Name)
		}
	}
	if name == "." && head.Typeflag != tar.TypeDir || u.isInstance && name == Rootfs && head.Typeflag != tar.TypeDir {
		return invalid("%.200q is not a directory", head.Name)
	}
	if u.isInstance && name == Rootfs && u.ids.Inside(head.Uid, false) == head.Uid {
		u.ids = nil // the exporter has translated the owners already
	}
	if u.isInstance && name != Rootfs && !inRootfs(name) {
		return u.addMetadata(name, head, content)
	}
	if u.isInstance { // Incus has already translated the IDs in ACLs and capabilities, but not for a volume
		head.Uid, head.Gid = u.ids.Inside(head.Uid, false), u.ids.Inside(head.Gid, true)
	} else {
		u.ids.Unshift(head)
	}
	if err := adoptACLs(head); err != nil {
		return err
	}
	delete(head.PAXRecords, xattr+"security.selinux") // a label of the other host
	return u.tree.Add(name, link, head, content)
}

func isID(id int) bool { return id >= 0 && int64(id) < math.MaxUint32 }

func inRootfs(name string) bool { return strings.HasPrefix(name, Rootfs+"/") }

// addMetadata handles an entry beside an instance's rootfs. The daemon trusts the owners and types of these files, so it
// takes only their content.
func (u *unpacker) addMetadata(name string, head *tar.Header, content io.Reader) error {
	switch {
	case head.Typeflag != tar.TypeReg || name != "metadata.yaml" && name != application.File && path.Dir(name) != "templates":
		return u.budget.Spend(archive.EntryCost)
	case head.Size > maxMetadata:
		return api.Errorf(api.TooLarge, "%.200q in the archive has more than %d bytes", head.Name, maxMetadata)
	}
	return u.tree.Add(name, "", &tar.Header{Typeflag: tar.TypeReg, Mode: 0o644, Uid: os.Geteuid(), Gid: os.Getegid(), Size: head.Size, ModTime: head.ModTime}, content)
}

// A budget implements archive.Budget for one state.
type budget struct {
	// limit is in bytes; 0 means none.
	limit, used int64
	// length is the total length of the files, in units of holeFactor bytes.
	length int64
	// spare is the length that sparse files may have besides. All states of an archive share it.
	spare *int64
	guard *reserve.Guard
}

func (b *budget) Spend(n int64) error {
	b.used += n
	if b.limit > 0 && b.used > b.limit {
		return tooLarge(b.limit)
	}
	return b.guard.Spend(n)
}

// AllowSparse has nothing to check that addLength has not.
func (*budget) AllowSparse(int64) error { return nil }

func (b *budget) addLength(head *tar.Header) error {
	switch units := head.Size / holeFactor; {
	case b.limit == 0 || b.length+units <= b.limit:
		b.length += units
	case archive.IsSparse(head) && head.Size <= *b.spare:
		*b.spare -= head.Size
	default:
		return api.Errorf(api.ProjectLimit, "With %.200q, the files with their holes are more than %d times as long as the disk size of %d bytes",
			head.Name, holeFactor, b.limit).WithHint(sizeHint)
	}
	return nil
}

const sizeHint = "set a larger size before the export or, for an instance, with incus import -d root,size=SIZE"

func tooLarge(limit int64) error {
	return api.Errorf(api.ProjectLimit, "The unpacked archive is larger than the disk size of %d bytes", limit).WithHint(sizeHint)
}
