package backups

import (
	"context"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
)

// A Path names a file in a backup.
type Path struct {
	// VolumeID, if set, selects one of the volumes in the backup of an instance.
	VolumeID string
	// Name is within the volume. In an instance it is as the container sees it, so it may lead into an attached volume.
	Name string
}

// Files returns the entries of a directory in a backup, or the one entry of another file.
func (s *Service) Files(ctx context.Context, b *Backup, c Caller, at Path) ([]api.BackupFile, error) {
	_, self, children, err := s.lookUp(ctx, b, c, at)
	if err != nil {
		return nil, err
	}
	if self.Type != "dir" {
		children = []restic.Node{self}
	}
	return collect.Map(children, showFile), nil
}

// OpenFile returns a regular file in a backup, and the function that writes its content.
func (s *Service) OpenFile(
	ctx context.Context, b *Backup, c Caller, at Path,
) (api.BackupFile, func(context.Context, io.Writer) error, error) {
	stored, self, _, err := s.lookUp(ctx, b, c, at)
	if err != nil {
		return api.BackupFile{}, nil, err
	}
	if self.Type != "file" {
		return api.BackupFile{}, nil, api.Errorf(api.BadRequest, "%.200q is not a regular file, but of type %s", at.Name, self.Type).
			WithHint("name a regular file; for a whole directory, restore a copy with incus backup restore --as NAME")
	}
	return showFile(self), func(ctx context.Context, w io.Writer) error {
		release, err := s.downloads.Wait(ctx, c.owner())
		if err != nil {
			return err
		}
		defer release()
		return s.dump(b, stored)(ctx, w)
	}, nil
}

// lookUp returns the path of a file within the snapshot, with its node and its children.
func (s *Service) lookUp(ctx context.Context, b *Backup, c Caller, at Path) (string, restic.Node, []restic.Node, error) {
	if b.isBlock {
		return "", restic.Node{}, nil, api.Errorf(api.BadRequest, "The backup of a block volume has no files").
			WithHint("restore a copy with incus backup restore --volume POOL/VOLUME --as NAME")
	}
	release, err := s.reads.Wait(ctx, c.owner())
	if err != nil {
		return "", restic.Node{}, nil, err
	}
	defer release()
	x, err := s.loadIndex(ctx, b)
	if err != nil {
		return "", restic.Node{}, nil, err
	}
	stored, volume := x.locate(at.Name)
	if at.VolumeID != "" {
		if volume, err = x.volume(at.VolumeID); err != nil {
			return "", restic.Node{}, nil, err
		}
		stored = path.Join(volume.tree(), path.Clean("/"+at.Name))
	}
	if volume != nil && !c.mayAccess(volume) {
		return "", restic.Node{}, nil, errSharedVolume(volume)
	}
	self, children, err := s.cfg.Restic.List(ctx, open(b.repository), b.ID, stored)
	if err != nil && api.AsError(err).Reason == api.NotFound {
		err = api.Errorf(api.NotFound, "The backup has no file %.200q", at.Name).
			WithHint("see incus backup file list; symbolic links in a path are not followed")
	}
	return stored, self, children, repositoryError(err)
}

// locate returns the path within the snapshot for a path in the container, and the volume that has the file. The innermost mount wins.
func (x *index) locate(name string) (stored string, volume *indexVolume) {
	name = path.Clean("/" + name)
	if x.Instance == nil {
		return path.Join(x.Volumes[0].tree(), name), &x.Volumes[0]
	}
	stored = path.Join(rootTree, "rootfs", name)
	longest := 0
	for _, key := range slices.Sorted(maps.Keys(x.Instance.ExpandedDevices)) {
		device := x.Instance.ExpandedDevices[key]
		mount := path.Clean("/" + device["path"])
		rest, isBelow := strings.CutPrefix(name+"/", mount+"/")
		for n := range x.Volumes {
			if subdirectory, ok := x.Volumes[n].isMountedBy(device); ok && isBelow && len(mount) > longest {
				longest, volume = len(mount), &x.Volumes[n]
				stored = path.Join(volume.tree(), path.Clean("/"+subdirectory), rest)
			}
		}
	}
	return stored, volume
}

// mayAccess reports whether the caller may read and replace the content of a volume in a backup that it sees.
func (c Caller) mayAccess(v *indexVolume) bool {
	return !v.Shared || !c.Restricted || c.MayUse(api.DefaultProject) == nil
}

func errSharedVolume(v *indexVolume) error {
	return api.Errorf(api.NotAuthorized, "The storage volume %q belongs to the project %q", v.Name, api.DefaultProject).
		WithHint("ask an administrator to restore it")
}

func showFile(node restic.Node) api.BackupFile {
	mode := uint32(node.Mode.Perm())
	for flag, bit := range map[fs.FileMode]uint32{fs.ModeSetuid: 0o4000, fs.ModeSetgid: 0o2000, fs.ModeSticky: 0o1000} {
		if node.Mode&flag != 0 {
			mode |= bit
		}
	}
	return api.BackupFile{
		Name: node.Name, Type: node.Type, Size: node.Size, Mode: mode, UID: node.UID, GID: node.GID, ModifiedAt: node.ModTime,
	}
}
