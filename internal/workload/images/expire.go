package images

import (
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// expired returns the cached images that have not been used recently.
func expired(view *raftstore.View, now time.Time) []*state.Image {
	return slices.DeleteFunc(view.Images(), func(i *state.Image) bool {
		limit := config.GetDuration(setting(view, i.Project, expiryKey), expiryKey)
		return limit == 0 || !i.Cached || now.Sub(i.LastUse()) < limit
	})
}

// expire deletes expired images. A wrong clock would expire all of them, so it compares its clock with the other
// members' first.
func (s *Service) expire(ctx context.Context, view *raftstore.View) {
	now := s.cfg.Now()
	all := expired(view, now)
	if len(all) == 0 {
		return
	}
	if s.cfg.Peer != nil && !peer.ClockAgrees(ctx, view.View, s.cfg.Store.ID(), s.cfg.Peer, s.cfg.Now) {
		s.cfg.Log.Warn("clock differs from the other members; skipping image expiry", "time", now)
		return
	}
	for _, i := range all {
		s.cfg.Log.Info("deleting expired cached image", "project", i.Project, "fingerprint", i.Fingerprint)
		body := state.ImageDelete{Project: i.Project, Fingerprint: i.Fingerprint, UnusedSince: i.LastUse()}
		err := s.cfg.Propose(ctx, state.KindImageDelete, body, nil)
		if err != nil && ctx.Err() == nil && !errors.Is(err, api.PreconditionFail) && !errors.Is(err, api.NotFound) {
			s.cfg.Log.Warn("cannot delete expired image", "fingerprint", i.Fingerprint, "err", err)
		}
	}
}
