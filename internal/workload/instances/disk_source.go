package instances

import (
	"context"
	"os"
	"path"
	"path/filepath"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/lock"
	"incusd/internal/host/archive"
	"incusd/internal/state"
)

// A diskSource gives the daemon read access to the files of a disk device, whether or not its instance runs.
type diskSource struct {
	host     *host
	instance string
	// volume is nil unless the source is in a custom volume that has files. Otherwise dir is a directory of the host, or empty.
	volume *state.Entity
	dir    string
	// subpath is the source, relative to volume or dir. Symbolic links must not leave those.
	subpath string
	// isLocked says that the request is creating the volume, and so holds its exclusive lock.
	isLocked bool
}

func (h *host) diskSource(view *state.View, i *state.Instance, device map[string]string) diskSource {
	s := diskSource{host: h, instance: i.ID}
	switch source := device["source"]; {
	case state.IsVolumeDevice(device):
		if row, err := view.VolumeFor(i, device); err == nil && row.Type == api.VolumeFilesystem && row.CheckFilled() == nil {
			_, subpath := state.SplitVolume(source)
			s.volume, s.subpath = row, path.Join(".", subpath)
		}
	case filepath.IsAbs(source):
		s.dir = view.DiskBaseDir(i.Project, source)
		if s.dir == "" { // the project may follow any link
			if resolved, err := filepath.EvalSymlinks(source); err == nil {
				source = resolved
			}
			s.dir = filepath.Dir(source)
		}
		s.subpath, _ = filepath.Rel(s.dir, source) // both are absolute
	}
	return s
}

func (s diskSource) isWholeVolume() bool { return s.volume != nil && s.subpath == "." }

// read implements rootdiff.Disk.Read.
func (s diskSource) read(ctx context.Context, visit func(root *os.Root, top string)) error {
	return s.withDir(ctx, func(dir string) error {
		base, err := os.OpenRoot(dir)
		if err != nil {
			return durable.IgnoreMissing(err)
		}
		defer base.Close()
		if info, err := base.Stat(s.subpath); err != nil || !info.IsDir() {
			visit(base, s.subpath)
			return nil
		}
		root, err := base.OpenRoot(s.subpath + "/.") // never opens a FIFO that a container has swapped in
		if err != nil {
			return err
		}
		defer root.Close()
		visit(root, ".")
		return nil
	})
}

// needsSeed reports whether the source is a whole volume that is still empty; see seedVolumes.
func (s diskSource) needsSeed(ctx context.Context) (needed bool, err error) {
	if !s.isWholeVolume() {
		return false, nil
	}
	err = s.withDir(ctx, func(dir string) (err error) {
		needed, err = archive.NeedsSeed(dir)
		return err
	})
	return needed, err
}

// isEmpty reports whether the source is a directory without entries.
func (s diskSource) isEmpty(ctx context.Context) (bool, error) {
	if s.isWholeVolume() {
		return s.needsSeed(ctx)
	}
	content, err := s.contentOf(ctx, ".")
	return content == archive.NoEntries, err
}

// contentOf classifies a directory of the source. A tmpfs has none.
func (s diskSource) contentOf(ctx context.Context, name string) (content archive.Content, err error) {
	err = s.withDir(ctx, func(dir string) (err error) {
		content, err = archive.ContentOf(dir, path.Join(s.subpath, name))
		return err
	})
	return content, err
}

// withDir calls use with the directory that contains subpath, if there is one.
func (s diskSource) withDir(ctx context.Context, use func(dir string) error) error {
	if s.dir != "" {
		return use(s.dir)
	}
	if s.volume == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	if !s.isLocked {
		unlock, err := s.host.cfg.VolumeLocks.Lock(ctx, s.volume.ID, lock.Request{Mode: lock.Shared, Purpose: "attach"})
		if err != nil {
			return err
		}
		defer unlock()
	}
	dir, err := s.host.mountVolume(ctx, s.volume, s.instance)
	if err != nil {
		return err
	}
	return use(dir)
}
