package delta

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// Options are the input and the outputs of Diff and DiffImage.
type Options struct {
	// Base is the index of the receiver's state; nil if that is empty.
	Base io.Reader
	// Delta and Index receive the delta and the new index. Either may be nil.
	Delta, Index io.Writer
	// AsOf is a time before the tree was captured or, if it is in use, before the call. A captured tree must contain every write
	// that began before then in full; see AwaitWrites. The next Diff skips the files that have not changed since well before
	// then. If it is zero, the next Diff reads every file.
	AsOf time.Time
}

type differ struct {
	ctx          context.Context
	base         *decoder
	delta, index *encoder
	indexes      bool
	// probe ends the walk with errChanged at the first entry that may have changed.
	probe bool
	// visit, if set, replaces the comparison of the entries that are not directories, and must consume old as nonDirectory does.
	visit func(dir int, name, at string, s *unix.Stat_t, old entry) error
	// timed, if set, is the only directory whose tree has modification times.
	timed  string
	asOf   time.Time
	buffer []byte
	// parents has the headers of the open directories; the first announced of them are in the delta.
	parents   []header
	announced int
	links     map[inode]*firstName
}

// A header starts a directory or file in a delta. fresh is set unless it continues the receiver's entry of that name.
type header struct {
	tag      byte
	name     string
	fresh    bool
	metadata []byte
}

type inode struct{ device, number uint64 }

// A firstName is the path under which an inode with several names is sent.
type firstName struct {
	path    archive.CompactPath
	changed bool
}

func newDiffer(ctx context.Context, o Options) *differ {
	d := &differ{
		ctx: ctx, base: &decoder{}, delta: newEncoder(cmp.Or(o.Delta, io.Discard)), index: newEncoder(cmp.Or(o.Index, io.Discard)),
		indexes: o.Index != nil, buffer: make([]byte, runSize), links: map[inode]*firstName{},
	}
	if d.indexes {
		d.asOf = o.AsOf
	}
	if o.Base != nil {
		d.base = newDecoder(o.Base)
	}
	return d
}

// Diff compares the tree in a directory with o.Base. The tree may change meanwhile: the index then describes what was sent,
// and the next Diff corrects it. The empty lost+found of an ext4 file system is ignored, and so are the placeholders
// of nested subvolumes in a btrfs snapshot.
func Diff(ctx context.Context, dir string, o Options) error {
	return newDiffer(ctx, o).tree(dir)
}

// Digest returns a hash of everything that Diff would send of a tree. Modification times count only at and below the
// relative path timed.
func Digest(ctx context.Context, dir, timed string) (string, error) {
	sum := sha256.New()
	d := newDiffer(ctx, Options{Delta: sum})
	d.timed = timed
	if err := d.tree(dir); err != nil {
		return "", err
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

var errChanged = errors.New("changed")

// Unchanged reports whether a tree certainly is as an index of Diff describes it. It reads no file.
func Unchanged(ctx context.Context, dir string, index io.Reader) (bool, error) {
	d := newDiffer(ctx, Options{Base: index})
	d.probe = true
	err := d.tree(dir)
	if errors.Is(err, errChanged) {
		return false, nil
	}
	return err == nil, err
}

func (d *differ) tree(dir string) error {
	fd, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	return d.finish(d.directory(fd, "", "", d.top()))
}

// top returns the first entry of the base.
func (d *differ) top() entry {
	if d.base.r == nil {
		return entry{}
	}
	return d.base.entry()
}

func (d *differ) finish(err error) error {
	if err := cmp.Or(err, d.base.err); err != nil {
		return err
	}
	return cmp.Or(d.delta.Flush(), d.index.Flush())
}

func (d *differ) err() error {
	if d.probe && d.announced > 0 {
		return errChanged
	}
	return cmp.Or(d.ctx.Err(), d.base.err, d.delta.err, d.index.err)
}

// encode encodes the metadata of the entry at a path.
func (d *differ) encode(m metadata, at string) []byte {
	if d.timed != "" && !strings.HasPrefix(at+"/", d.timed+"/") {
		m.seconds, m.nanos = 0, 0
	}
	return m.encode()
}

// announce starts the open directories in the delta, because something in them has changed.
func (d *differ) announce() {
	for _, h := range d.parents[d.announced:] {
		d.delta.tag(h.tag)
		d.delta.text(h.name)
		d.delta.flag(h.fresh)
		d.delta.raw(h.metadata)
	}
	d.announced = len(d.parents)
}

// enter opens a directory or file, which appears in the delta only if it is announced.
func (d *differ) enter(now, old entry, encoded []byte) {
	d.index.entry(now)
	d.parents = append(d.parents, header{now.tag, now.name, now.tag != old.tag, encoded})
	if now.tag != old.tag || now.digest != old.digest {
		d.announce()
	}
}

// leave closes what enter has opened, and reports whether it has changed.
func (d *differ) leave() (changed bool) {
	d.index.tag(tagEnd)
	changed, d.parents = d.announced == len(d.parents), d.parents[:len(d.parents)-1]
	if changed {
		d.announced--
		d.delta.tag(tagEnd)
	}
	return changed
}

// leaf starts a record of the delta that has no tagEnd.
func (d *differ) leaf(tag byte, name string) {
	d.announce()
	d.delta.tag(tag)
	d.delta.text(name)
}

// discard consumes an entry of the base that is not continued.
func (d *differ) discard(old entry) {
	if old.tag != tagEnd {
		d.base.skip(old)
	}
}

func (d *differ) remove(old entry) {
	d.discard(old)
	if old.tag != tagEnd {
		d.leaf(tagRemove, old.name)
	}
}

// directory compares an open directory, which it closes.
func (d *differ) directory(fd int, name, at string, old entry) error {
	dir := os.NewFile(uintptr(fd), at)
	defer dir.Close()
	if len(d.parents) > maxDepth {
		return fmt.Errorf("the directories in %.100q are nested too deeply", at)
	}
	var s unix.Stat_t
	if err := unix.Fstat(fd, &s); err != nil {
		return err
	}
	m, err := node{fd: fd}.read(&s, d.buffer)
	if err != nil {
		return err
	}
	now := entry{tag: tagDir, name: name}
	if name == "" {
		delete(m.attributes, archive.SubvolumeAttribute)
	} else if mark := cmp.Or(archive.SubvolumeMark(fd, s.Ino), m.attributes[archive.SubvolumeAttribute]); mark != "" {
		now.tag, m.attributes[archive.SubvolumeAttribute] = tagSubvolume, mark
	}
	names, err := dir.Readdirnames(0)
	if err != nil && (name == "" || !errors.Is(err, unix.ENOENT)) { // deleted meanwhile
		return err
	}
	slices.Sort(names)
	encoded := d.encode(m, at)
	now.digest = digestOf(encoded)
	d.enter(now, old, encoded)
	var next entry
	if now.tag == old.tag {
		next = d.base.entry()
	} else {
		d.discard(old)
	}
	for n, child := range names {
		if now.tag != old.tag && !d.probe && d.visit == nil { // every file is read
			archive.Prefetch(fd, names, n)
		}
		if name == "" && (isLostAndFound(fd, child) || archive.IsZFSControl(fd, child)) {
			continue
		}
		for ; next.tag != tagEnd && next.name < child; next = d.base.entry() {
			d.remove(next)
		}
		var match entry
		if next.name == child {
			match = next
		}
		if err := cmp.Or(d.child(fd, child, path.Join(at, child), match), d.err()); err != nil {
			return err
		}
		if match.tag != tagEnd {
			next = d.base.entry()
		}
	}
	for ; next.tag != tagEnd; next = d.base.entry() {
		d.remove(next)
	}
	err = d.err()
	d.leave()
	return err
}

func isLostAndFound(dir int, name string) bool {
	const firstInode = 11 // of ext4
	var s unix.Stat_t
	if name != "lost+found" || unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW) != nil || s.Ino != firstInode {
		return false
	}
	fd, err := openDir(dir, name)
	if err != nil {
		return false
	}
	opened := os.NewFile(uintptr(fd), name)
	defer opened.Close()
	_, err = opened.Readdirnames(1)
	return err == io.EOF
}

// child compares an entry of a directory. One that disappears or changes its type while it is opened counts as missing.
func (d *differ) child(dir int, name, at string, old entry) error {
	var s unix.Stat_t
	fd, err := -1, unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW)
	if err == nil && s.Ino == archive.PlaceholderInode && archive.OnBtrfs(dir) && isType(s.Mode, unix.S_IFDIR) {
		err = unix.ENOENT // as in a btrfs stream, which may later be applied to the copy
	}
	if err == nil && isType(s.Mode, unix.S_IFDIR) {
		if fd, err = unix.Openat(dir, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0); err == nil {
			return d.directory(fd, name, at, old)
		}
	}
	if err == nil {
		err = d.nonDirectory(dir, name, at, &s, old)
	}
	switch {
	case err == unix.ENOENT, err == unix.ENOTDIR, err == unix.ELOOP:
		d.remove(old)
	case errors.As(err, new(unix.Errno)) && !errors.As(err, new(*os.PathError)):
		return &os.PathError{Op: "read", Path: at, Err: err}
	default:
		return err
	}
	return nil
}

// nonDirectory returns a bare unix.ENOENT only before it has consumed old.
func (d *differ) nonDirectory(dir int, name, at string, s *unix.Stat_t, old entry) (err error) {
	if d.visit != nil {
		return d.visit(dir, name, at, s, old)
	}
	if first := d.links[inode{uint64(s.Dev), s.Ino}]; first != nil && s.Nlink > 1 {
		now := entry{tag: tagLink, name: name, digest: digestOf([]byte(first.path.String()))}
		d.index.entry(now)
		d.discard(old)
		if now != old || first.changed {
			d.leaf(tagLink, name)
			d.delta.text(first.path.String())
		}
		return nil
	}
	changed := false
	switch {
	case old.stamp != stamp{} && old.stamp == stampOf(s):
		d.keep(old)
	case d.probe:
		return errChanged
	case isType(s.Mode, unix.S_IFREG):
		changed, err = d.file(dir, name, at, s, old)
	default:
		changed, err = d.special(dir, name, at, s, old)
	}
	if err == nil && s.Nlink > 1 {
		d.links[inode{uint64(s.Dev), s.Ino}] = &firstName{archive.Compact(at), changed}
	}
	return err
}

// keep copies an unchanged entry from the base to the new index.
func (d *differ) keep(old entry) {
	d.index.entry(old)
	if old.tag != tagFile {
		d.discard(old)
		return
	}
	for b := d.base.block(); b != noBlock; b = d.base.block() {
		d.index.block(b)
	}
	d.index.tag(tagEnd)
}

func (d *differ) special(dir int, name, at string, s *unix.Stat_t, old entry) (changed bool, err error) {
	m, err := node{dir, name}.read(s, d.buffer)
	if err != nil {
		return false, err
	}
	encoded := d.encode(m, at)
	now := entry{tagSpecial, name, digestOf(encoded), settledStamp(s, d.asOf)}
	d.index.entry(now)
	d.discard(old)
	changed = old.tag != now.tag || old.digest != now.digest
	if changed {
		d.leaf(tagSpecial, name)
		d.delta.raw(encoded)
	}
	return changed, nil
}

// file compares a regular file, and updates s to the status of the file that it has opened.
func (d *differ) file(dir int, name, at string, s *unix.Stat_t, old entry) (changed bool, err error) {
	fd, err := archive.OpenRegular(dir, name, unix.O_RDONLY|unix.O_NOATIME, s)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	settled, err := settleFile(fd, s, d.asOf)
	if err != nil {
		return false, err
	}
	m, err := node{fd: fd}.read(s, d.buffer)
	if err != nil {
		return false, err
	}
	encoded := d.encode(m, at)
	now := entry{tagFile, name, digestOf(encoded), settled}
	if old.tag != tagFile {
		d.discard(old)
	}
	d.enter(now, old, encoded)
	if err := d.content(fd, m.size, old.tag == tagFile, false); err != nil {
		return false, fmt.Errorf("read %s: %w", at, err)
	}
	return d.leave(), nil
}
