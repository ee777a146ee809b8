package lock

import (
	"context"
	"time"

	"incusd/api"
)

// volumeTimeout lets short holders finish, and leaves a request time to report the conflict.
const volumeTimeout = 20 * time.Second

// Volumes coordinates the users of a member's custom volumes: requests, containers, file sessions and the reconciler. Its keys
// are the IDs of the volumes.
type Volumes struct{ Table }

// Lock is Wait with a timeout, after which it fails with api.InUse. An Exclusive lock ends the file sessions of the volume.
func (v *Volumes) Lock(ctx context.Context, id string, req Request) (unlock func(), err error) {
	req.Preempt = req.Mode == Exclusive
	e, unlock := v.enqueue(id, req)
	select {
	case <-e.granted:
	case <-time.After(volumeTimeout):
	case <-ctx.Done():
		unlock()
		return nil, context.Cause(ctx)
	}
	if holder := v.obstacle(id, e); holder != nil {
		unlock()
		return nil, api.Errorf(api.InUse, "The storage volume is busy running a %q operation", holder.Purpose).
			WithDetail(api.VolumeBusy).WithHint("see incus operation list; try again when it has ended")
	}
	return unlock, nil
}
