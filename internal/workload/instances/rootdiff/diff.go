// Package rootdiff finds the files that an application container has changed on its root disk, and estimates which of them are
// data that an update must not drop.
//
// A container may run during a comparison, which ignores deleted files, and changed owners and modes.
package rootdiff

import (
	"archive/tar"
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/host/runtime"
)

// maxChanges bounds the paths that a Diff remembers of each kind.
const maxChanges = 1000

// maxSingleFiles is how many files of one directory get a Change each, and thus a disk each, before the directory gets one.
const maxSingleFiles = 5

// maxSourceSize is the size in bytes above which a "*.ts" is taken for a video.
const maxSourceSize = 256 << 10

// A Container has the facts about a container that its files do not show.
type Container struct {
	// Volumes are the directories that its former or its next image declares as VOLUME, and NextVolumes those of the next image.
	Volumes, NextVolumes []string
	// Ignored are the paths that the user has declared disposable.
	Ignored []string
	// Disks are mounted over its root disk at every start.
	Disks []Disk
	// HasDataDisk says that it has a writable, persistent disk besides the root disk.
	HasDataDisk bool
	// Started is the time of its last start.
	Started time.Time
}

// A Change is a directory with changed files, or a single pushed file.
type Change struct {
	Path string
	// Reason says why the files look like data; empty if they do not.
	Reason string
	// Movable is false if a volume at Path would hide the program of the next image.
	Movable bool
	// Covered says that a disk is mounted over the files. Such a change is not Movable.
	Covered bool
}

// A Diff compares one root volume with its images. The directories that its methods take contain rootfs and config.json.
type Diff struct {
	seed maphash.Seed
	// versions and names have the hashes of the images' files, with and without size and time.
	versions, names map[uint64]bool
	hasFormer       bool
	// programDirs has the directories that no volume should cover.
	programDirs map[string]bool
	// contentDirs has the directories in which a volume would hide any content of the next image.
	contentDirs map[string]bool
}

// New returns a Diff that knows no image yet.
func New() *Diff {
	return &Diff{
		seed: maphash.MakeSeed(), versions: map[uint64]bool{}, names: map[uint64]bool{}, contentDirs: map[string]bool{},
		programDirs: map[string]bool{"/": true, "/etc": true, "/usr": true, "/var": true, "/var/lib": true},
	}
}

// walk visits the files and links of a root volume, with their absolute names.
func walk(ctx context.Context, rootDir string, visit func(name string, head *tar.Header)) error {
	return archive.Walk(ctx, filepath.Join(rootDir, "rootfs"), "/", func(head *tar.Header) error {
		if head.Typeflag == tar.TypeReg || head.Linkname != "" {
			visit("/"+head.Name, head)
		}
		return nil
	})
}

// version identifies a version of a file without reading it.
func (d *Diff) version(name string, head *tar.Header) uint64 {
	if head.Typeflag != tar.TypeReg {
		return maphash.String(d.seed, name+"\x00"+head.Linkname)
	}
	return maphash.String(d.seed, fmt.Sprint(name, "\x00", head.Size, head.ModTime.Unix()))
}

func (d *Diff) addImageFile(name string, head *tar.Header) {
	d.versions[d.version(name, head)] = true
	d.names[maphash.String(d.seed, name)] = true
}

// AddFormerImage reads a fresh copy of the image from which the root volume was created. Without that, the origin of a file
// that is older than the root volume is an estimate; see changeOfOldFile.
func (d *Diff) AddFormerImage(ctx context.Context, rootDir string) error {
	d.hasFormer = true
	return walk(ctx, rootDir, d.addImageFile)
}

// AddNextImage reads a fresh copy of the image that is to replace the root volume.
func (d *Diff) AddNextImage(ctx context.Context, rootDir string) error {
	return walk(ctx, rootDir, func(name string, head *tar.Header) {
		d.addImageFile(name, head)
		if head.Typeflag == tar.TypeReg && isProgram(name, head.Mode) {
			addParents(d.programDirs, name)
		}
		if head.Size > 0 && !strings.HasPrefix(path.Base(name), ".") { // not a placeholder, such as .gitignore
			addParents(d.contentDirs, name)
		}
	})
}

func addParents(dirs map[string]bool, name string) {
	for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
		dirs[dir] = true
	}
}

// A comparison is one call of Compare.
type comparison struct {
	*Diff
	Container
	rootDir  string
	unpacked time.Time
	// singleFiles counts, by directory, the files that have a Change of their own.
	singleFiles  map[string]int
	data, others map[string]Change
}

// Compare returns the changes that look like data, and the others, each sorted by path.
func (d *Diff) Compare(ctx context.Context, rootDir string, container Container) (data, others []Change, err error) {
	c := &comparison{
		Diff: d, Container: container.resolved(rootDir), rootDir: rootDir,
		singleFiles: map[string]int{}, data: map[string]Change{}, others: map[string]Change{},
	}
	if c.unpacked, err = unpackTime(rootDir); err != nil {
		return nil, nil, err
	}
	covers := collect.Map(c.Disks, func(disk Disk) *cover { return &cover{Disk: disk, copied: copyTime(rootDir, disk)} })
	err = walk(ctx, rootDir, func(name string, head *tar.Header) {
		if d.versions[d.version(name, head)] || enclosing(name, c.Ignored) != "" {
			return
		}
		f := file{
			name: name, size: head.Size, modified: head.ModTime, isLink: head.Typeflag != tar.TypeReg,
			pushed: archive.HasAttribute(head, runtime.PushedAttribute), inImage: d.names[maphash.String(d.seed, name)],
		}
		if n := c.diskAt(name); n >= 0 {
			c.addCovered(covers[n], f)
		} else {
			c.record(c.classify(f))
		}
	})
	if err != nil {
		return nil, nil, err
	}
	for _, cover := range covers {
		if err := c.compareCovered(ctx, cover); err != nil {
			return nil, nil, err
		}
	}
	return outermost(c.data), outermost(c.others), ctx.Err()
}

// unpackTime returns when the image of a root volume was unpacked. The files of that image are older.
func unpackTime(rootDir string) (time.Time, error) {
	info, err := os.Lstat(filepath.Join(rootDir, application.File))
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}

// resolved returns the container without the symbolic links that its paths have in a root volume, and with inner disks first.
func (c Container) resolved(rootDir string) Container {
	resolve := func(name string) string { return archive.Resolve(filepath.Join(rootDir, "rootfs"), name) }
	c.Volumes, c.Ignored = collect.Map(c.Volumes, resolve), collect.Map(c.Ignored, resolve)
	c.Disks = slices.Clone(c.Disks)
	for n := range c.Disks {
		c.Disks[n].Path = resolve(c.Disks[n].Path)
	}
	slices.SortFunc(c.Disks, func(a, b Disk) int { return strings.Compare(b.Path, a.Path) })
	return c
}

// diskAt returns the index of the disk that covers a path of a resolved container; -1 if there is none.
func (c Container) diskAt(name string) int {
	return slices.IndexFunc(c.Disks, func(disk Disk) bool { return IsWithin(name, disk.Path) })
}

// classify returns the change to which a file belongs; the zero value if an update need not mention the file.
func (c *comparison) classify(f file) Change {
	switch dir := enclosing(f.name, c.Volumes); {
	case dir != "":
		return Change{Path: dir, Reason: fmt.Sprintf("a VOLUME with %.200q", f.name), Movable: true}
	case f.isScratch():
		return Change{}
	case c.mayBeOfFormerImage(f):
		return c.changeOfOldFile(f)
	case f.isLink:
		return Change{Path: f.name}
	}
	return c.changeOf(f, f.dataReason(c.Container))
}

func (c *comparison) mayBeOfFormerImage(f file) bool {
	return !c.hasFormer && !f.pushed && f.modified.Before(c.unpacked)
}

// changeOfOldFile classifies a file that either belongs to the deleted former image, or was restored with its time, as tar and
// rsync do. The next image stands in for the former one, which had similar files in the same places.
func (c *comparison) changeOfOldFile(f file) Change {
	reason, dir := f.dataReason(c.Container), stateDir(f.name)
	switch {
	case c.isOldCode(f), f.inImage && !f.isDatabase():
		return Change{}
	case reason == "" && (f.size == 0 || c.contentDirs[path.Dir(f.name)] || systemPath.MatchString(f.name)):
		return Change{}
	case systemPath.MatchString(f.name) && !IsWithin(f.name, "/etc") && (dir == "" || !c.contentDirs[path.Dir(dir)]):
		return Change{} // of a package that the next image lacks, or has at another path
	case f.inImage:
		return c.changeOf(f, "")
	case f.isDatabase(), dir != "" && !c.contentDirs[dir]:
		return c.changeOf(f, reason)
	}
	return c.changeOf(f, "")
}

// isOldCode reports whether a file is probably code of the deleted former image. Its name alone does not show that: "*.ts" is also
// a video, "*.jar" a user's plugin, and "vendor" any directory. The next image must have code in the same place.
func (c *comparison) isOldCode(f file) bool {
	library := libraryPath.FindStringIndex(f.name)
	if library == nil {
		isVideo := path.Ext(f.name) == ".ts" && f.size > maxSourceSize
		return sourcePath.MatchString(f.name) && !isVideo && c.programDirs[path.Dir(f.name)]
	}
	top := path.Clean(f.name[:library[1]])
	if path.Base(top) == "vendor" || path.Base(top) == "gems" && !rubyPath.MatchString(top) {
		return c.programDirs[top] && !f.isDatabase()
	}
	return c.programDirs[top] || stateDir(top) == "" // the path of site-packages changes with the version of Python
}

// changeOf returns the change for a file with a dataReason. Its path is the best place for a volume.
func (c *comparison) changeOf(f file, reason string) Change {
	change := Change{Path: stateDir(f.name)}
	hidesContent := false
	if change.Path == "" || c.programDirs[change.Path] {
		change.Path = path.Dir(f.name)
		hidesContent = c.contentDirs[change.Path]
	}
	change.Movable = !c.programDirs[change.Path]
	if reason != "" {
		change.Reason = fmt.Sprintf("%.100q %s", path.Base(f.name), reason)
	}
	standsAlone := !f.isDatabase() && (f.pushed || f.isConfiguration()) // a database needs its directory
	switch {
	case !change.Movable && (standsAlone || reason == ""):
		change.Path, change.Movable = f.name, true
	case hidesContent && standsAlone && reason != "" && c.singleFiles[change.Path] < maxSingleFiles:
		c.singleFiles[change.Path]++
		change.Path = f.name
	}
	return change
}

func (c *comparison) record(change Change) {
	changes := c.data
	if change.Reason == "" {
		changes = c.others
	}
	if _, known := changes[change.Path]; !known && change.Path != "" && len(changes) < maxChanges {
		changes[change.Path] = change
	}
}

// outermost returns the changes that are not beneath another one that a volume can cover.
func outermost(changes map[string]Change) (kept []Change) {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if !slices.ContainsFunc(kept, func(outer Change) bool { return outer.Movable && IsWithin(name, outer.Path) }) {
			kept = append(kept, changes[name])
		}
	}
	return kept
}

// enclosing returns the first of dirs that name is within; nothing if there is none.
func enclosing(name string, dirs []string) string {
	for _, dir := range dirs {
		if IsWithin(name, dir) {
			return dir
		}
	}
	return ""
}

// IsWithin reports whether the clean path name is dir, or is beneath it.
func IsWithin(name, dir string) bool { return dir == "/" || strings.HasPrefix(name+"/", dir+"/") }
