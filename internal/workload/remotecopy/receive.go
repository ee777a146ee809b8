package remotecopy

import (
	"context"

	"incusd/api"
	"incusd/internal/host/storage"
)

// receive writes the volume and the snapshots of a target from the data socket. The size of the volume, which a project's
// disk limit requires, bounds each of them.
func (s *Service) receive(ctx context.Context, session *session, target storage.Target) (storage.Round, error) {
	round, err := s.cfg.Storage.Receive(ctx, session.data, storage.Incoming{
		Targets: []storage.Target{target}, Untrusted: true, Progress: session.progress,
	})
	if err == nil && len(round.Missing) > 0 {
		err = api.Errorf(api.Conflict, "The source did not send %d of its snapshots", len(round.Missing)).WithHint("they may have been deleted meanwhile; repeat the command")
	}
	if err != nil {
		session.fail(ctx, err)
	}
	return round, err
}
