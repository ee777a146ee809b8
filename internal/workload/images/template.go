package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

const (
	// maxTemplate limits a template, in bytes. Its parser recurses for each parenthesis, and must not overflow the
	// stack.
	maxTemplate = 64 << 10
	// maxRendered limits the file that comes out of a template, in bytes.
	maxRendered = 4 << 20
)

// TemplateData is what the templates of an image learn about an instance.
type TemplateData struct {
	Name, Architecture    string
	Ephemeral, Privileged bool
	// Config and Devices are those of the instance together with those of its profiles.
	Config  map[string]string
	Devices map[string]map[string]string
}

// A rule says when a file of an instance is written, and from which template.
type rule struct {
	When       []string          `yaml:"when"`
	Template   string            `yaml:"template"`
	CreateOnly bool              `yaml:"create_only"`
	Properties map[string]string `yaml:"properties"`
	UID        string            `yaml:"uid"`
	GID        string            `yaml:"gid"`
	Mode       string            `yaml:"mode"`
}

// ApplyTemplates writes the files of an instance that its image has templates for: those for the first trigger, then
// those for the next one. Triggers are "create", "copy", "rename" and "start"; empty ones are left out. dir is the
// directory of the instance, as Unpack has filled it. The instance must not run.
//
// Templates and root file system are untrusted: a template has no access to files and bounded time and memory, and no
// link leads out of the root file system.
func ApplyTemplates(ctx context.Context, dir string, triggers []string, about TemplateData) error {
	metadata, err := os.Open(filepath.Join(dir, metadataFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the instance was created without an image
	}
	if err != nil {
		return err
	}
	defer metadata.Close()
	var file struct {
		Templates map[string]rule `yaml:"templates"`
	}
	if err := yamltext.Read(metadata, &file); err != nil {
		return api.Errorf(api.BadRequest, "metadata.yaml of the instance cannot be read: %v", err)
	}
	root, err := os.OpenFile(filepath.Join(dir, rootfs), unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, trigger := range triggers {
		for _, target := range slices.Sorted(maps.Keys(file.Templates)) {
			r := file.Templates[target]
			if trigger == "" || !slices.Contains(r.When, trigger) {
				continue
			}
			if err := r.apply(ctx, dir, root, target, trigger, about); err != nil {
				return fmt.Errorf("Failed to render template %q: %w", target, err) //nolint // text of the protocol
			}
		}
	}
	return nil
}

func (r rule) apply(ctx context.Context, dir string, root *os.File, target, trigger string, about TemplateData) error {
	if r.Template != filepath.Base(r.Template) || r.Template == "." || r.Template == ".." {
		return api.Errorf(api.BadRequest, "Invalid template name %q", r.Template)
	}
	source := filepath.Join(dir, templates, r.Template)
	info, err := os.Lstat(source)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || info.Size() > maxTemplate {
		return api.Errorf(api.BadRequest, "The template %q is not a regular file of at most %d bytes", r.Template, maxTemplate)
	}
	text, err := os.ReadFile(source)
	if err != nil {
		return err
	}
	out, err := rendering{text, target, trigger, r.Properties, about}.render(ctx)
	if err != nil {
		return err
	}
	return r.write(root, target, out)
}

// write writes a file of the root file system. A file that is there keeps its owner and mode.
func (r rule) write(root *os.File, target string, content []byte) error {
	name, ok := inside(target)
	if !ok || name == "." {
		return api.Errorf(api.BadRequest, "Invalid file path %q", target)
	}
	// O_NONBLOCK keeps a pipe from blocking the daemon; it is refused below.
	file, err := openIn(root, name, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	isNew := errors.Is(err, unix.ENOENT)
	switch {
	case isNew:
		if err := mkdirAll(root, path.Dir(name)); err != nil {
			return err
		}
		if file, err = openIn(root, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600); err != nil {
			return err
		}
	case err != nil:
		return err
	case r.CreateOnly:
		return file.Close()
	}
	err = r.fill(file, content, isNew)
	return errors.Join(err, file.Close())
}

func (r rule) fill(file *os.File, content []byte, isNew bool) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return api.Errorf(api.BadRequest, "%q is not a regular file", file.Name())
	}
	if isNew {
		owner := map[string]int{}
		for what, text := range map[string]string{"uid": r.UID, "gid": r.GID} {
			if id, err := strconv.ParseUint(text, 10, 31); err == nil {
				owner[what] = int(id)
			} else if text != "" {
				return api.Errorf(api.BadRequest, "Invalid file %s %q", what, text)
			}
		}
		if os.Geteuid() == 0 || r.UID+r.GID != "" {
			if err := file.Chown(owner["uid"], owner["gid"]); err != nil {
				return err
			}
		}
		mode := uint64(0o644)
		if r.Mode != "" {
			if mode, err = strconv.ParseUint(r.Mode, 8, 32); err != nil || mode > 0o777 {
				return api.Errorf(api.BadRequest, "Invalid file mode %q", r.Mode)
			}
		}
		if err := file.Chmod(fs.FileMode(mode)); err != nil {
			return err
		}
	}
	if err := file.Truncate(0); err != nil {
		return err
	}
	_, err = file.Write(content)
	return err
}

// openIn opens a path as if chrooted to root: links resolve below it.
func openIn(root *os.File, name string, flags int, mode uint64) (*os.File, error) {
	fd, err := unix.Openat2(int(root.Fd()), name, &unix.OpenHow{
		Flags: uint64(flags) | unix.O_CLOEXEC, Mode: mode, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// mkdirAll creates the missing directories of a path.
func mkdirAll(root *os.File, name string) error {
	dir, err := openIn(root, ".", unix.O_DIRECTORY, 0)
	if err != nil || name == "." {
		return errors.Join(err, dir.Close())
	}
	at := ""
	for part := range strings.SplitSeq(name, "/") {
		at = path.Join(at, part)
		next, err := openIn(root, at, unix.O_DIRECTORY, 0)
		if errors.Is(err, unix.ENOENT) {
			if err = unix.Mkdirat(int(dir.Fd()), part, 0o755); err == nil {
				next, err = openIn(root, at, unix.O_DIRECTORY, 0)
			}
		}
		dir.Close()
		if err != nil {
			return fmt.Errorf("directory %q: %w", at, err)
		}
		dir = next
	}
	return dir.Close()
}
