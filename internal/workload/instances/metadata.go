package instances

import (
	"context"
	"os"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/state"
	"incusd/internal/workload/images"
)

// Metadata returns an instance's copy of its image's metadata, which names its templates. It is the zero value for an
// instance without an image.
func (f Files) Metadata(ctx context.Context, i *state.Instance) (api.ImageMetadata, error) {
	root, err := f.openRoot(ctx, i.ID)
	if err != nil {
		return api.ImageMetadata{}, err
	}
	defer root.Close()
	return images.ReadOwn(root)
}

// UpdateMetadata replaces the metadata with the result of change.
func (f Files) UpdateMetadata(ctx context.Context, i *state.Instance, change func(api.ImageMetadata) (api.ImageMetadata, error)) error {
	return f.changeRoot(ctx, i, func(root *os.Root) error {
		now, err := images.ReadOwn(root)
		if err != nil {
			return err
		}
		next, err := change(now)
		if err != nil {
			return err
		}
		return images.WriteOwn(root, next)
	})
}

// Templates lists the templates of an instance of this member.
func (f Files) Templates(ctx context.Context, i *state.Instance) ([]string, error) {
	root, err := f.openRoot(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	names, err := listFiles(root, images.TemplatesDir)
	return names, durable.IgnoreMissing(err)
}

// Template returns the text of a template.
func (f Files) Template(ctx context.Context, i *state.Instance, name string) ([]byte, error) {
	root, err := f.openRoot(ctx, i.ID)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return images.ReadTemplate(root, name)
}

// SetTemplate writes a template.
func (f Files) SetTemplate(ctx context.Context, i *state.Instance, name string, text []byte) error {
	return f.changeRoot(ctx, i, func(root *os.Root) error { return images.WriteTemplate(root, name, text) })
}

// DeleteTemplate deletes a template. The metadata may still name it; then the instance does not start.
func (f Files) DeleteTemplate(ctx context.Context, i *state.Instance, name string) error {
	return f.changeRoot(ctx, i, func(root *os.Root) error { return images.DeleteTemplate(root, name) })
}

// changeRoot lets change write to an instance's root volume, under the instance's lock.
func (f Files) changeRoot(ctx context.Context, i *state.Instance, change func(root *os.Root) error) error {
	return f.runners.do(ctx, i.ID, opUpdate, func(*runner) error {
		root, err := f.openRoot(ctx, i.ID)
		if err != nil {
			return err
		}
		defer root.Close()
		return change(root)
	})
}
