package instances

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"incusd/api"
	"incusd/internal/images"
	"incusd/internal/state"
)

// Metadata returns what an instance of this member has from its image, and decides by which templates files are written
// at its starts. It is the zero value if the instance was made without an image.
func (s *Service) Metadata(ctx context.Context, i *state.Instance) (api.ImageMetadata, error) {
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return api.ImageMetadata{}, err
	}
	defer folder.Close()
	return images.ReadOwn(folder)
}

// UpdateMetadata replaces the metadata by what change makes of them.
func (s *Service) UpdateMetadata(ctx context.Context, i *state.Instance, change func(api.ImageMetadata) (api.ImageMetadata, error)) error {
	return s.changeOwn(ctx, i, func(folder *os.Root) error {
		now, err := images.ReadOwn(folder)
		if err != nil {
			return err
		}
		next, err := change(now)
		if err != nil {
			return err
		}
		return images.WriteOwn(folder, next)
	})
}

// changeOwn lets do change the own folder of an instance while nothing else happens to the instance.
func (s *Service) changeOwn(ctx context.Context, i *state.Instance, do func(folder *os.Root) error) error {
	end, err := s.begin(i.ID, "update")
	if err != nil {
		return err
	}
	defer end()
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return err
	}
	defer folder.Close()
	return do(folder)
}

// Templates lists the templates of an instance of this member.
func (s *Service) Templates(ctx context.Context, i *state.Instance) ([]string, error) {
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return nil, err
	}
	defer folder.Close()
	names, err := namesIn(folder, images.TemplatesFolder)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return names, err
}

// Template returns the text of a template.
func (s *Service) Template(ctx context.Context, i *state.Instance, name string) ([]byte, error) {
	folder, err := s.ownFolder(ctx, i)
	if err != nil {
		return nil, err
	}
	defer folder.Close()
	return images.ReadTemplate(folder, name)
}

// SetTemplate writes a template.
func (s *Service) SetTemplate(ctx context.Context, i *state.Instance, name string, text []byte) error {
	return s.changeOwn(ctx, i, func(folder *os.Root) error { return images.WriteTemplate(folder, name, text) })
}

// DeleteTemplate deletes a template. The metadata may still name it; then the instance does not start.
func (s *Service) DeleteTemplate(ctx context.Context, i *state.Instance, name string) error {
	return s.changeOwn(ctx, i, func(folder *os.Root) error { return images.DeleteTemplate(folder, name) })
}
