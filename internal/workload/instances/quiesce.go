package instances

import (
	"context"
	"time"

	"incusd/api"
)

// quiesceTimeout is how long a round of replication waits for another operation on its instance.
const quiesceTimeout = time.Minute

// Quiesce freezes an instance's container, or keeps it from starting, until resume is called. It waits for any operation but a
// copy or the transfer of a move, and requests wait for it.
func (c *Containers) Quiesce(ctx context.Context, id string) (resume func(), err error) {
	waiting, cancel := context.WithTimeout(ctx, quiesceTimeout)
	defer cancel()
	op := newOperation(opReplicate)
	op.copies.readers = 1
	r, holder, err := c.runners.lock(waiting, id, op, func(holder *operation) bool { return !holder.joinCopy() && !holder.joinMove() })
	if err != nil {
		return nil, api.Errorf(api.Conflict, "The instance has been busy with another operation for %v", quiesceTimeout).WithHint("see incus operation list")
	}
	lock := &readLock{r: r, op: holder}
	status, err := c.status(id)
	if err == nil && isActive(status) {
		err = lock.freeze(ctx)
	}
	if err != nil {
		lock.unlock()
		return nil, err
	}
	return lock.unlock, nil
}
