package images

import (
	"context"
	"maps"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// copiesKey says how many members keep the files of an image; -1 means all. expiryKey says after how many days an image
	// goes that was fetched for an instance and is not used any more; 0 means never.
	copiesKey = "cluster.images_minimal_replica"
	expiryKey = "images.remote_cache_expiry"
	// updateKey says how often newer builds of images are looked for; 0 means never. updateCachedKey says whether images that
	// are fetched for instances are kept up to date, too.
	updateKey       = "images.auto_update_interval"
	updateCachedKey = "images.auto_update_cached"

	// upkeepInterval is the time between scans while nothing changes, and the longest retry delay.
	upkeepInterval = 10 * time.Minute
	// useResolution is the precision of an image's last-used time.
	useResolution = time.Hour
)

// upkeep replicates images to this member until ctx ends. On the leader it also deletes expired images.
func (s *Service) upkeep(ctx context.Context) {
	var retries map[string]retry
	for ctx.Err() == nil {
		if err := s.sweepPartial(); err != nil {
			s.cfg.Log.Warn("cannot remove interrupted downloads", "err", err)
		}
		view := s.cfg.Store.Local()
		retries = s.fetchMissing(ctx, view, retries)
		if view.Leader == s.cfg.Store.ID() {
			s.expire(ctx, view)
		}
		timeout := upkeepInterval
		for _, r := range retries {
			timeout = min(timeout, time.Until(r.at))
		}
		s.awaitChange(ctx, view, timeout)
	}
}

// awaitChange blocks until images, members, the leader or the image settings differ from view, for timeout at most.
func (s *Service) awaitChange(ctx context.Context, view *raftstore.View, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	settings := func(v *raftstore.View) map[string]string { return v.ConfigOf(copiesKey, expiryKey, updateKey) }
	for now := view; now.Leader == view.Leader && maps.Equal(settings(now), settings(view)); now = s.cfg.Store.Local() {
		select {
		case <-now.WatchSettings():
		case <-view.WatchEntities():
			return
		case <-ctx.Done():
			return
		}
	}
}

// recordUse records that an instance is created from an image.
func (s *Service) recordUse(ctx context.Context, i *state.Image) error {
	if s.cfg.Now().Sub(i.LastUsedAt) < useResolution {
		return nil
	}
	return s.cfg.Propose(ctx, state.KindImageUse, state.ImageUse{Project: i.Project, Fingerprint: i.Fingerprint}, nil)
}
