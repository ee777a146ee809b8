package instances

import (
	"context"

	"incusd/api"
	"incusd/internal/images"
	"incusd/internal/state"
)

// Publish makes an image from a stopped instance of this member, and returns its fingerprint; see images.Service.Publish. One
// image is made at a time.
func (s *Service) Publish(ctx context.Context, id string, p images.Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error) {
	select {
	case s.publishing <- struct{}{}:
	default:
		progress("waiting for another image that is being made")
		select {
		case s.publishing <- struct{}{}:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	defer func() { <-s.publishing }()
	end, err := s.begin(id, "publish")
	if err != nil {
		return "", err
	}
	defer end()
	view, i, err := s.find(ctx, id)
	if err != nil {
		return "", err
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	if err != nil {
		return "", err
	}
	if now.Status != api.Stopped {
		return "", api.Errorf(api.BadRequest, "Cannot export a running instance as an image").WithHint("stop it first: incus stop %s", i.Name)
	}
	m, err := s.metadataFor(ctx, i)
	if err != nil {
		return "", err
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return "", err
	}
	folder, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return "", err
	}
	return s.cfg.Images.Publish(ctx, folder, m, p, by, progress)
}

// metadataFor returns the metadata of an instance with what an image cannot do without.
func (s *Service) metadataFor(ctx context.Context, i *state.Instance) (api.ImageMetadata, error) {
	m, err := s.Metadata(ctx, i)
	if m.Architecture == "" {
		m.Architecture = i.Architecture
	}
	if m.CreationDate <= 0 {
		m.CreationDate = i.CreatedAt.Unix()
	}
	return m, err
}
