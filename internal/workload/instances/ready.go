package instances

import (
	"context"
	"strconv"
	"time"

	"incusd/internal/state"
)

// readyTimeout bounds SetReady.
const readyTimeout = 10 * time.Second

// SetReady records whether a guest has declared itself ready.
func (s *Service) SetReady(ctx context.Context, id string, ready bool) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if op := s.runners.holder(id); op != nil && op.starting.Load() { // init can be faster than the report of its start
		_ = op.wait(ctx)
	}
	_, i, err := s.findOwned(ctx, id)
	if err != nil {
		return err
	}
	report := state.InstancePower{ID: id, Generation: i.Generation, Stay: true, Config: map[string]string{state.ReadyKey: strconv.FormatBool(ready)}}
	if ready {
		report.Event = "ready"
	}
	return s.cfg.Propose(ctx, state.KindInstancePower, report, nil)
}
