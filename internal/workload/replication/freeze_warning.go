package replication

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller/warnings"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

const (
	// longFreeze is the freeze above which a round that reads files in place raises the warning.
	longFreeze = time.Second
	// quietRounds is the number of rounds in a row without a long freeze that resolve the warning.
	quietRounds = 3
	// dampingTime is the least time between two updates of the warning. One that has been raised more than once is also kept for
	// that long after the last long freeze, so that a container with bursts of writes does not make it flap.
	dampingTime = time.Hour
)

// A freezeHistory is what the owner remembers of an instance's rounds while its warning is open.
type freezeHistory struct {
	// lastLong is when the last long freeze was, or else the first round that this daemon has seen.
	lastLong time.Time
	// quiet counts the rounds since then.
	quiet int
}

// freezes has the histories by instance ID. The zero value is ready to use.
type freezes struct {
	mu        sync.Mutex
	histories map[string]freezeHistory
}

// A freezeVerdict is the change of the warning that a round calls for.
type freezeVerdict int

const (
	keepWarning freezeVerdict = iota
	raiseWarning
	resolveWarning
)

// observe records a round. open is the instance's unresolved warning, or nil.
func (f *freezes) observe(id string, open *state.Warning, round storage.Round, frozen time.Duration, now time.Time) freezeVerdict {
	f.mu.Lock()
	defer f.mu.Unlock()
	if round.InPlace && frozen > longFreeze {
		collect.Put(&f.histories, id, freezeHistory{lastLong: now})
		if open == nil || now.Sub(open.LastSeen) >= dampingTime {
			return raiseWarning
		}
		return keepWarning
	}
	if open == nil {
		delete(f.histories, id)
		return keepWarning
	}
	history, known := f.histories[id]
	if !known {
		history.lastLong = now
	}
	history.quiet++
	collect.Put(&f.histories, id, history)
	usesSnapshots := !round.InPlace && !round.Unchanged
	if usesSnapshots || history.quiet >= quietRounds && (open.Count == 1 || now.Sub(history.lastLong) >= dampingTime) {
		return resolveWarning
	}
	return keepWarning
}

// forgetEnded drops the histories of the replications that have ended.
func (f *freezes) forgetEnded(view *state.View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.histories, func(id string, _ freezeHistory) bool {
		_, replicated := view.Replication(id)
		return !replicated
	})
}

// reportFreeze updates the WarnFreeze warning of an instance after a round. Most rounds write nothing.
func (s *Service) reportFreeze(ctx context.Context, id string, round storage.Round, frozen time.Duration) {
	view := s.cfg.Store.Local().View
	i, ok := view.Instance(id)
	if !ok {
		return
	}
	if !i.Running || i.Failure != "" { // the round has only delayed a start
		frozen = 0
	}
	problem := state.Problem{Type: state.WarnFreeze, Member: s.cfg.Store.ID(), Project: i.Project, Entity: id, Severity: api.WarningModerate}
	open := warnings.Open(view, problem)
	verdict := s.freezes.observe(id, open, round, frozen, s.cfg.Now())
	if verdict == keepWarning {
		return
	}
	s.freezes.forgetEnded(view)
	ctx, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	if verdict == resolveWarning {
		_ = warnings.Resolve(ctx, s.cfg.Env, open) // a later round repeats it
		return
	}
	problem.Message = fmt.Sprintf("%s: a replication round froze the container for %.1fs to read its changed files; "+
		"move its volumes to a btrfs, ZFS or thin LVM pool, which needs only a snapshot, or raise %s to freeze it less often",
		i.Name, frozen.Seconds(), state.ReplicationInterval)
	_ = warnings.Raise(ctx, s.cfg.Env, problem) // a later round repeats it
}
