package instances

import "sync"

// moveRounds lets rounds of replication share the lock of a move, so that they can freeze the container while it is copied.
type moveRounds struct {
	admitted bool // guarded by runnerSet.mu
	joined   sync.WaitGroup
}

// admitRounds lets rounds join the move that holds the runner's lock.
func (r *runner) admitRounds() {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	r.op.rounds.admitted = true
	r.op.copies.readers++ // the move itself, so that no round releases the lock
}

// excludeRounds undoes admitRounds, and waits until no round needs the container frozen or stopped. It may be called repeatedly.
func (r *runner) excludeRounds() {
	r.set.mu.Lock()
	r.op.rounds.admitted = false
	r.set.mu.Unlock()
	r.op.rounds.joined.Wait()
}

// joinMove adds a round to op if that admits rounds, and reports whether it does. The caller holds runnerSet.mu.
func (op *operation) joinMove() bool {
	if op.rounds.admitted {
		op.copies.readers++
		op.rounds.joined.Add(1)
	}
	return op.rounds.admitted
}

// leaveMove undoes joinMove, if op is a move.
func (op *operation) leaveMove() {
	if op.name == opMove {
		op.rounds.joined.Done()
	}
}
