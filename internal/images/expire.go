package images

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// maxClockSkew is how far the members' clocks may differ when images expire.
const maxClockSkew = time.Hour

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
	if !s.othersAgree(ctx, view) {
		s.cfg.Log.Warn("clock differs from the other members; skipping image expiry", "time", now)
		return
	}
	for _, i := range all {
		s.cfg.Log.Info("deleting expired cached image", "project", i.Project, "fingerprint", i.Fingerprint)
		err := s.propose(ctx, state.KindImageDelete, state.ImageDelete{Project: i.Project, Fingerprint: i.Fingerprint, UnusedSince: i.LastUse()}, nil)
		if err != nil && ctx.Err() == nil && !errors.Is(err, api.PreconditionFail) && !errors.Is(err, api.NotFound) {
			s.cfg.Log.Warn("cannot delete expired image", "fingerprint", i.Fingerprint, "err", err)
		}
	}
}

// othersAgree reports whether at least half of the responding members agree with this member's clock.
func (s *Service) othersAgree(ctx context.Context, view *raftstore.View) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	offsets := make(chan time.Duration)
	asked := 0
	for _, m := range view.Members() {
		if m.ID == s.cfg.Store.ID() || m.Offline || s.cfg.Peer == nil {
			continue
		}
		asked++
		go func() { offsets <- s.offsetOf(ctx, m) }()
	}
	same, other := 0, 0
	for range asked {
		switch offset := <-offsets; {
		case offset == unknownOffset:
		case offset.Abs() < maxClockSkew:
			same++
		default:
			other++
		}
	}
	return same >= other
}

// unknownOffset is that of a member that does not answer.
const unknownOffset = time.Duration(-1 << 63)

// offsetOf returns how far the clock of another member is ahead, to the second.
func (s *Service) offsetOf(ctx context.Context, m *state.Member) time.Duration {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+m.Address+"/", nil)
	if err != nil {
		return unknownOffset
	}
	answer, err := s.cfg.Peer(m).RoundTrip(r)
	if err != nil {
		return unknownOffset
	}
	answer.Body.Close()
	theirs, err := http.ParseTime(answer.Header.Get("Date"))
	if err != nil {
		return unknownOffset
	}
	return theirs.Sub(s.cfg.Now())
}
