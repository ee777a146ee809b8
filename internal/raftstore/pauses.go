package raftstore

import (
	"time"

	"incusd/internal/wait"
)

const (
	// pauseInterval is the time between two samples of the scheduling delay. It becomes idlePauseInterval while all kept samples
	// are below latePause, because the wake-ups would be a third of an idle server's CPU time.
	pauseInterval     = 100 * time.Millisecond
	idlePauseInterval = 300 * time.Millisecond
	latePause         = 50 * time.Millisecond
)

// watchPauses sleeps again and again, and records how much too late it wakes up. Neither disk nor network has a part in
// that, so it tells a member that does not get to run from one that is far away.
func (s *Store) watchPauses() {
	var schedule pauseSchedule
	for {
		due := wait.Coalesce(time.Now(), schedule.interval())
		select {
		case <-time.After(time.Until(due)):
			pause := time.Since(due)
			s.pauses.add(due, pause)
			schedule.record(pause)
		case <-s.closed:
			return
		}
	}
}

// A pauseSchedule chooses the time between two samples of the scheduling delay.
type pauseSchedule struct {
	punctual int // the samples since the last late one, up to keptTimes
}

func (p *pauseSchedule) record(pause time.Duration) {
	if pause >= latePause {
		p.punctual = 0
	} else if p.punctual < keptTimes {
		p.punctual++
	}
}

func (p *pauseSchedule) interval() time.Duration {
	if p.punctual < keptTimes {
		return pauseInterval
	}
	return idlePauseInterval
}
