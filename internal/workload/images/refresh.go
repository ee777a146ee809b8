package images

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// Refresh checks an image's source for a newer build, and replaces the image with it. It reports whether there was one.
// The old image is in use until the new one is complete.
func (s *Service) Refresh(ctx context.Context, project, fingerprint string, by *api.EventRequestor, progress func(string)) (bool, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return false, err
	}
	old, err := Find(view, project, fingerprint)
	if err != nil {
		return false, err
	}
	refreshed, err := s.refresh(ctx, view, old, true, by, progress)
	if err != nil {
		err = fmt.Errorf("Failed to update image %q in project %q: %w", old.Fingerprint, old.Project, err) //nolint // text of the protocol
	}
	return refreshed, err
}

// refresh is Refresh for a row. Unless fresh is set, the list of the image server may be an hour old.
func (s *Service) refresh(ctx context.Context, view *raftstore.View, old *state.Image, fresh bool, by *api.EventRequestor, progress func(string)) (bool, error) {
	if old.Source == nil {
		return false, api.Errorf(api.BadRequest, "Image source not found").
			WithHint("only images that were downloaded from an image server by alias can be refreshed")
	}
	from, client, err := s.sourceOf(view, old)
	if err != nil {
		return false, err
	}
	if !fresh {
		from.payer = "" // automatic updates run one at a time, and must not wait for the transfers of one project
	}
	found, err := s.offerOf(ctx, client, from, fresh)
	if err != nil {
		return false, err
	}
	found.reconvert = fresh && isOutdated(old) // an upgrade alone must not pull all images again
	if found.is(old) {
		return false, nil
	}
	if from.PublicOnly {
		found.server = from.Server
	}
	defer s.audience.Add(found.key(), progress)()
	view, end, err := s.beginDownload(ctx, from.payer, old.Project, found, progress)
	if err != nil {
		return false, err
	}
	defer end()
	replace := func(next *state.Image) error {
		body := state.ImageReplace{Project: old.Project, Fingerprint: old.Fingerprint, Image: *next, MemberID: s.cfg.Store.ID()}
		return s.cfg.Propose(ctx, state.KindImageReplace, body, by)
	}
	if _, ok := view.Image(old.Project, old.Fingerprint); !ok {
		return false, api.Errorf(api.NotFound, "Image not found").WithHint("it was deleted or refreshed meanwhile")
	}
	if next, ok := found.in(view, old.Project); ok {
		return true, replace(next) // somebody has asked for the newer build; Run corrects who has its files
	}
	room := view.ImageQuotaLeft(old.Project)
	if room <= math.MaxInt64-old.Size { // else there is no limit
		room += old.Size
	}
	u, err := s.filesOf(ctx, view, client, from, found, room)
	if err != nil {
		return false, err
	}
	defer u.Discard()
	if u.Fingerprint == old.Fingerprint {
		return false, nil // only the property with the digest was edited
	}
	next, err := s.rowOf(ctx, s.memoryOf(from.payer), u, found.wanted(Wanted{Project: old.Project}))
	if err != nil {
		return false, err
	}
	if err := s.publish(u, func() error { return replace(next) }); err != nil {
		return false, err
	}
	s.replicate(ctx, next.Fingerprint)
	return true, nil
}

// checked records when each image was last checked for updates.
type checked map[string]time.Time

// due returns the images that are due for an update check. It measures elapsed time, so a wrong wall clock does no
// harm.
func (c checked) due(view *raftstore.View) []*state.Image {
	var out []*state.Image
	there := map[string]bool{}
	for _, i := range view.Images() {
		key := i.Project + "/" + i.Fingerprint
		there[key] = true
		pause := config.GetDuration(setting(view, i.Project, updateKey), updateKey)
		last, known := c[key]
		if i.AutoUpdate && i.Source != nil && pause > 0 && (!known || time.Since(last) >= pause) {
			out = append(out, i)
		}
	}
	maps.DeleteFunc(c, func(key string, _ time.Time) bool { return !there[key] })
	return out
}

// keepUpdated refreshes auto-updated images until ctx ends. Only the leader does so, one image at a time,
// and not if it is a witness.
func (s *Service) keepUpdated(ctx context.Context) {
	done := checked{}
	for ctx.Err() == nil {
		view := s.cfg.Store.Local()
		if view.Leader == s.cfg.Store.ID() && !view.IsWitness(view.Leader) {
			for _, i := range done.due(view) {
				if now := s.cfg.Store.Local(); ctx.Err() != nil || now.Leader != s.cfg.Store.ID() {
					break
				}
				done[i.Project+"/"+i.Fingerprint] = time.Now()
				s.updateOne(ctx, view, i)
			}
		}
		s.awaitChange(ctx, view, upkeepInterval)
	}
}

func (s *Service) updateOne(ctx context.Context, view *raftstore.View, i *state.Image) {
	ctx, end := s.cfg.Operations.Track(ctx, operations.Work{Description: "Updating the image " + i.Fingerprint, Scheduled: true})
	defer end()
	refreshed, err := s.refresh(ctx, view, i, false, nil, func(string) {})
	log := s.cfg.Log.With("project", i.Project, "fingerprint", i.Fingerprint, "server", i.Source.Server, "alias", i.Source.Alias)
	switch {
	case ctx.Err() != nil, errors.Is(err, api.NotFound):
	case err != nil:
		log.Warn("image update check failed", "err", err)
	case refreshed:
		log.Info("an image was replaced by a newer build")
	}
}
