package instances

import (
	"context"
	"errors"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// readyTime is how long SetReady waits until the start of the instance is noted. Its init may be faster.
const readyTime = 10 * time.Second

// SetReady notes whether the container of an instance says that it is ready.
func (s *Service) SetReady(ctx context.Context, id string, ready bool) error {
	ctx, cancel := context.WithTimeout(ctx, readyTime)
	defer cancel()
	change := state.InstancePower{ID: id, Stay: true, Config: map[string]string{state.ReadyKey: strconv.FormatBool(ready)}}
	if ready {
		change.Event = "ready"
	}
	for {
		err := s.propose(ctx, state.KindInstancePower, change, nil)
		if !errors.Is(err, api.Conflict) || ctx.Err() != nil {
			return err
		}
		pause(ctx, readyTime/50)
	}
}
