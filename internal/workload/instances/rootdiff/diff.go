// Package rootdiff finds the files that an application container has changed on its root disk, and estimates which of them are
// data that an update must not drop.
//
// A Diff reads no file's content, so a container may run meanwhile. It ignores deleted files, and changed owners and modes.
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

	"incusd/internal/collect"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/host/runtime"
)

// maxChanges bounds the paths that a Diff remembers of each kind.
const maxChanges = 1000

// A Container has the facts about a container that its files do not show.
type Container struct {
	// Volumes are the directories that its former or its next image declares as VOLUME.
	Volumes []string
	// Ignored are the paths that a disk hides, or that the user has declared disposable.
	Ignored []string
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
}

// A Diff compares one root volume with its images. The directories that its methods take contain rootfs and config.json.
type Diff struct {
	seed maphash.Seed
	// versions and names have the hashes of the images' files, with and without size and time.
	versions, names map[uint64]bool
	hasFormer       bool
	// programDirs has the directories that no volume should cover.
	programDirs  map[string]bool
	compared     bool
	data, others map[string]Change
}

// New returns a Diff that knows no image yet.
func New() *Diff {
	return &Diff{
		seed: maphash.MakeSeed(), versions: map[uint64]bool{}, names: map[uint64]bool{},
		programDirs: map[string]bool{"/": true, "/etc": true, "/usr": true, "/var": true, "/var/lib": true},
		data:        map[string]Change{}, others: map[string]Change{},
	}
}

// walk visits the files and links of a root volume, with their absolute names. It skips the top-level directories in omit.
func walk(ctx context.Context, rootDir string, visit func(name string, head *tar.Header), omit ...string) error {
	return archive.Walk(ctx, filepath.Join(rootDir, "rootfs"), "/", func(head *tar.Header) error {
		if head.Typeflag == tar.TypeReg || head.Linkname != "" {
			visit("/"+head.Name, head)
		}
		return nil
	}, omit...)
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

// AddFormerImage reads a fresh copy of the image from which the root volume was created. Without that, a file outside the VOLUMEs
// counts as changed if it was modified after the image was unpacked.
func (d *Diff) AddFormerImage(ctx context.Context, rootDir string) error {
	d.hasFormer = true
	return walk(ctx, rootDir, d.addImageFile)
}

// AddNextImage reads a fresh copy of the image that is to replace the root volume.
func (d *Diff) AddNextImage(ctx context.Context, rootDir string) error {
	return walk(ctx, rootDir, func(name string, head *tar.Header) {
		d.addImageFile(name, head)
		if head.Typeflag == tar.TypeReg && isProgram(name, head.Mode) {
			for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
				d.programDirs[dir] = true
			}
		}
	})
}

// Compare returns the changes that look like data, and the others, each sorted by path. A second call adds what the program has
// written at its exit. The container is down meanwhile, so that call skips /usr, which has most files, unless it has a VOLUME.
func (d *Diff) Compare(ctx context.Context, rootDir string, c Container) (data, others []Change, err error) {
	unpacked, err := os.Lstat(filepath.Join(rootDir, application.File))
	if err != nil {
		return nil, nil, err
	}
	resolve := func(name string) string { return archive.Resolve(filepath.Join(rootDir, "rootfs"), name) }
	c.Volumes, c.Ignored = collect.Map(c.Volumes, resolve), collect.Map(c.Ignored, resolve)
	var omit []string
	if d.compared && !slices.ContainsFunc(c.Volumes, func(dir string) bool { return IsWithin(dir, "/usr") }) {
		omit = []string{"usr"}
	}
	d.compared = true
	err = walk(ctx, rootDir, func(name string, head *tar.Header) {
		if d.versions[d.version(name, head)] || enclosing(name, c.Ignored) != "" {
			return
		}
		if dir := enclosing(name, c.Volumes); dir != "" {
			d.record(Change{Path: dir, Reason: fmt.Sprintf("a VOLUME with %.200q", name), Movable: true})
			return
		}
		f := file{
			name: name, size: head.Size, modified: head.ModTime,
			pushed: archive.HasAttribute(head, runtime.PushedAttribute), inImage: d.names[maphash.String(d.seed, name)],
		}
		isChanged := d.hasFormer || f.pushed || !f.modified.Before(unpacked.ModTime())
		if isChanged && head.Typeflag == tar.TypeReg && !f.isScratch() {
			d.record(d.changeOf(f, c))
		}
	}, omit...)
	return outermost(d.data), outermost(d.others), err
}

// changeOf returns the change to which a file belongs.
func (d *Diff) changeOf(f file, c Container) Change {
	change := Change{Path: stateDir(f.name)}
	if change.Path == "" || d.programDirs[change.Path] {
		change.Path = path.Dir(f.name)
	}
	change.Movable = !d.programDirs[change.Path]
	reason := f.dataReason(c)
	if reason != "" {
		change.Reason = fmt.Sprintf("%.100q %s", path.Base(f.name), reason)
	}
	if !change.Movable && !f.isDatabase() && (f.pushed || f.isConfiguration() || reason == "") { // a database needs its directory
		change.Path, change.Movable = f.name, true
	}
	return change
}

func (d *Diff) record(c Change) {
	changes := d.data
	if c.Reason == "" {
		changes = d.others
	}
	if _, known := changes[c.Path]; !known && len(changes) < maxChanges {
		changes[c.Path] = c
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
