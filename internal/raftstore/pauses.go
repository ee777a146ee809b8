package raftstore

import (
	"time"

	"incusd/internal/base/wait"
)

const (
	// pauseInterval is the time between two samples of the scheduling delay. It becomes idlePauseInterval while all kept samples
	// are below latePause, because wake-ups are most of an idle server's CPU time.
	pauseInterval     = 100 * time.Millisecond
	idlePauseInterval = 300 * time.Millisecond
	latePause         = 50 * time.Millisecond
)

// watchPauses sleeps again and again, and records how much too late it wakes up. Neither disk nor network has a part in
// that, so it tells a member that does not get to run from one that is far away.
func (s *Store) watchPauses() {
	var schedule pauseSchedule
	var stopped, resumed time.Time // of the previous sample
	for {
		due := schedule.next(time.Now())
		select {
		case <-time.After(time.Until(due)):
			pause := time.Since(due)
			s.pauses.add(due, pause)
			schedule.record(pause)
			s.log.recent.discount(stopped, resumed) // a write that has ended with that pause is recorded by now
			stopped, resumed = due, due.Add(pause)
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

// next returns when the next sample is due.
func (p *pauseSchedule) next(now time.Time) time.Time {
	if p.punctual < keptTimes {
		return wait.Coalesce(now, pauseInterval)
	}
	// A periodic stall could always fall between the ticks of one interval. Other work wakes the process each second anyway.
	tick, second := wait.Coalesce(now, idlePauseInterval), wait.Coalesce(now, time.Second)
	if second.Before(tick) {
		return second
	}
	return tick
}
