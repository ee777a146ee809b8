package moves

import (
	"log/slog"
	"slices"

	"incusd/internal/base/lock"
)

// Departures has the durable marks of the moves that this member has allowed to switch. After a restart, the local view may lack
// the last entries of its log, and then does not even show that a move has begun.
type Departures struct {
	disk Records
	// unreadable says that the marks of the previous daemon are unknown.
	unreadable bool

	// byMove has the instances that must not be started from a stale view.
	byMove lock.Map[[]string]
}

// LoadDepartures reads the marks of the previous daemon. If it cannot, every instance may have left.
func LoadDepartures(disk Records, log *slog.Logger) *Departures {
	d := &Departures{disk: disk}
	stored, err := disk.Departures()
	if err != nil {
		d.unreadable = true
		log.Error("cannot read the marks of moves; no instance starts without a quorum", "err", err)
	}
	for move, instances := range stored {
		d.byMove.Set(move, instances)
	}
	return d
}

// set stores the mark of a move, or deletes it if there are no instances.
func (d *Departures) set(move string, instances []string) error {
	if len(instances) == 0 && !slices.Contains(d.byMove.IDs(), move) {
		return nil
	}
	if err := d.disk.SetDeparture(move, instances); err != nil {
		return err
	}
	if len(instances) == 0 {
		d.byMove.Delete(move)
	} else {
		d.byMove.Set(move, instances)
	}
	return nil
}

// MayHaveLeft reports whether an instance, or one of its volumes, may have moved in log entries that the local view lacks.
func (d *Departures) MayHaveLeft(instance string) bool {
	movesIt := func(move string) bool { return slices.Contains(d.byMove.Get(move), instance) }
	return slices.ContainsFunc(d.byMove.IDs(), movesIt) || d.unreadable
}
