package instances

import (
	"cmp"
	"context"

	"incusd/api"
	"incusd/internal/images"
)

// Publish creates an image from a stopped instance of this member, and returns its fingerprint; see images.Service.Publish.
// It waits for any other publication.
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
	err = s.runners.do(ctx, id, opPublish, func(r *runner) error {
		_, i, rootDir, err := r.mountRootOf(ctx, id)
		if err != nil {
			return err
		}
		refusal := api.Errorf(api.BadRequest, "Cannot export a running instance as an image").WithHint("stop it first: incus stop %s", i.Name)
		if err := r.checkStopped(id, refusal); err != nil {
			return err
		}
		metadata, err := s.Files.Metadata(ctx, i)
		if err != nil {
			return err
		}
		metadata.Architecture = cmp.Or(metadata.Architecture, i.Architecture) // an image needs these two
		if metadata.CreationDate <= 0 {
			metadata.CreationDate = i.CreatedAt.Unix()
		}
		fingerprint, err = s.cfg.Images.Publish(ctx, rootDir, metadata, p, by, progress)
		return err
	})
	return fingerprint, err
}
