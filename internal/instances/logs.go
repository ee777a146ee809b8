package instances

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// outputFolder has what commands have said whose output is recorded. It is in the instance's own volume.
const outputFolder = "exec-output"

// Log returns what LXC has noted of the last run of an instance of this member; nothing if it never ran.
func (s *Service) Log(i *state.Instance) ([]byte, error) { return s.cfg.Runtime.Log(nameOf(i)) }

// ownFolder opens the folder that an instance of this member has for what is not in its root file system. The container
// cannot reach it.
func (s *Service) ownFolder(ctx context.Context, i *state.Instance) (*os.Root, error) {
	view, i, err := s.find(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	if i.Phase == state.InstanceCreating {
		return nil, api.Errorf(api.Conflict, "The files of instance %q are not there yet", i.Name).WithHint("see incus operation list; try again when it is made")
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return nil, err
	}
	folder, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return nil, err
	}
	return os.OpenRoot(folder)
}

// Record makes the file for one stream of a command, which must have the name that the protocol gives it.
func (s *Service) Record(ctx context.Context, i *state.Instance, name string) (io.WriteCloser, error) {
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return nil, err
	}
	defer folder.Close()
	if err := folder.Mkdir(outputFolder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return folder.OpenFile(path.Join(outputFolder, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// Recorded lists the files that Record has made.
func (s *Service) Recorded(ctx context.Context, i *state.Instance) ([]string, error) {
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return nil, err
	}
	defer folder.Close()
	names, err := namesIn(folder, outputFolder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, api.Errorf(api.NotFound, "No output of commands was recorded for instance %q", i.Name)
	}
	return names, err
}

// namesIn lists the files in a folder below root.
func namesIn(root *os.Root, folder string) ([]string, error) {
	entries, err := fs.ReadDir(root.FS(), folder)
	names := []string{}
	for _, entry := range entries {
		if entry.Type().IsRegular() {
			names = append(names, entry.Name())
		}
	}
	slices.Sort(names)
	return names, err
}

// OpenRecorded opens a file that Record has made.
func (s *Service) OpenRecorded(ctx context.Context, i *state.Instance, name string) (io.ReadSeekCloser, error) {
	var file *os.File
	err := s.withRecorded(ctx, i, name, func(folder *os.Root, at string) (err error) {
		file, err = folder.Open(at)
		return err
	})
	return file, err
}

// DeleteRecorded deletes a file that Record has made.
func (s *Service) DeleteRecorded(ctx context.Context, i *state.Instance, name string) error {
	return s.withRecorded(ctx, i, name, (*os.Root).Remove)
}

func (s *Service) withRecorded(ctx context.Context, i *state.Instance, name string, do func(folder *os.Root, at string) error) error {
	missing := api.Errorf(api.NotFound, "Exec record-output file %q not found", name)
	if !strings.HasPrefix(name, "exec_") || strings.Contains(name, "/") {
		return missing
	}
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return err
	}
	defer folder.Close()
	if err = do(folder, path.Join(outputFolder, name)); errors.Is(err, fs.ErrNotExist) {
		return missing
	}
	return err
}
