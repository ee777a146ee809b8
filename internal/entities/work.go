package entities

import (
	"context"
	"errors"
	"maps"
	"sync"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// An outcome is the result of a step.
type outcome struct {
	// report is what the cluster has to know; nil if there is nothing new.
	report *state.EntityReport
	// again is true if the applier has to try the step again by itself, after a while.
	again bool
}

// A batch is the finished work on one queue.
type batch struct {
	queue string
	again []string // IDs of entities to look at again after a while
}

// work carries out the steps of a queue in order. Each report is sent while the next steps are carried out, so that the
// store can write many reports at once. When the steps are done, work gives its place to another worker. It returns
// when all reports have arrived or failed.
func (a *Applier) work(ctx context.Context, queue string, steps []step) batch {
	b := batch{queue: queue}
	var mu sync.Mutex
	again := func(s step) {
		mu.Lock()
		defer mu.Unlock()
		b.again = append(b.again, s.id())
	}
	var reports sync.WaitGroup
	for _, s := range steps {
		if ctx.Err() != nil {
			break // the next start does the rest
		}
		out := a.carryOut(ctx, s)
		if out.report == nil {
			if out.again {
				again(s)
			}
			continue
		}
		a.reports <- struct{}{}
		reports.Go(func() {
			defer func() { <-a.reports }()
			if err := a.report(ctx, s, *out.report); err != nil || out.again {
				again(s)
			}
		})
	}
	<-a.places
	a.wake()
	reports.Wait()
	return b
}

// carryOut carries out one step. A step that fails because the daemon ends is not reported.
func (a *Applier) carryOut(ctx context.Context, s step) outcome {
	work, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	switch s.do {
	case doClear:
		return outcome{again: a.drop(work, s.note) != nil}
	case doRemove:
		return a.delete(ctx, work, s)
	case doMake:
		made, err := a.machine.make(work, s.goal)
		return a.settle(ctx, s, made, err)
	case doChange:
		made, err := a.change(work, s)
		return a.settle(ctx, s, made, err)
	case doStart:
		return a.start(ctx, work, s)
	case doUse:
		if err := a.machine.start(work, s.note); err != nil {
			a.log.Warn("cannot be used at present; it is tried again", "kind", s.row.Kind, "name", s.row.Name, "err", err)
		}
		return outcome{} // the step that the row asks for comes later, and reports
	case doStepAside:
		_, err := a.machine.change(work, s.note, s.goal)
		return outcome{again: err != nil} // the volume's own step comes later, and reports
	}
	return a.settle(ctx, s, s.note, nil)
}

// change makes an entity what its row says. Some kinds must be usable before they can be changed.
func (a *Applier) change(ctx context.Context, s step) (localstore.Made, error) {
	if s.aside {
		s.note, _ = a.machine.note(s.row.ID)
	}
	// takenBack is true if the row is again what this member has: a change that failed or was cut off here was taken
	// back.
	takenBack := s.note.Name == s.goal.Name && maps.Equal(s.note.Config, s.goal.Config)
	if !a.machine.usable.has(s.row.ID) && (takenBack || driverOf(s.row.Kind).startsFirst()) {
		err := a.machine.start(ctx, s.note)
		switch {
		case isDegraded(err):
			a.Recheck(s.row.ID) // the start that follows reports the cause
		case err != nil && takenBack:
			return s.note, notNow{err}
		case err != nil:
			return s.note, err
		}
	}
	if takenBack {
		made := s.goal.note()
		made.Done = true
		return made, a.machine.cfg.Notes.SetMade(made)
	}
	return a.machine.change(ctx, s.note, s.goal)
}

// drop removes an entity of a replica that this server has given up. If that fails, only the log says so, since no
// cluster has a row for it.
func (a *Applier) drop(ctx context.Context, note localstore.Made) error {
	err := a.machine.letGo(ctx, note)
	switch known := a.failing.set(note.ID, err != nil); {
	case err == nil:
		a.log.Info("removed what belonged to this server before", "kind", note.Kind, "name", note.Name)
	case !known:
		a.log.Warn("what belonged to this server before could not be removed; it is tried again", "kind", note.Kind, "name", note.Name, "err", err)
	}
	return err
}

// delete removes an entity that the cluster has deleted.
func (a *Applier) delete(ctx, work context.Context, s step) outcome {
	if s.note.ID == "" {
		return outcome{report: &state.EntityReport{Status: state.EntityPending, Gone: true}}
	}
	err := a.machine.checkUnneeded(s.note)
	if err == nil {
		err = a.machine.remove(work, s.note)
	}
	switch {
	case err == nil:
		return outcome{report: &state.EntityReport{Status: state.EntityPending, Gone: true}}
	case ctx.Err() != nil:
		return outcome{}
	}
	a.log.Warn("could not be removed", "kind", s.row.Kind, "name", s.row.Name, "err", err)
	kept := errors.As(err, new(untouched)) && a.store.Local().CommandVersion() >= 2
	return outcome{report: &state.EntityReport{Status: state.EntityErrored, Reason: reasonOf(err), Kept: kept}}
}

// settle returns the outcome of a step that makes or changes an entity.
func (a *Applier) settle(ctx context.Context, s step, made localstore.Made, err error) outcome {
	switch {
	case err == nil:
		a.log.Info("made", "kind", s.row.Kind, "name", s.row.Name, "revision", s.row.Revision)
		return outcome{report: &state.EntityReport{Status: state.EntityCreated, Config: ownKeys(s.row, made.Config)}}
	case ctx.Err() != nil:
		return outcome{}
	}
	return a.failed(s, err)
}

// failed returns the outcome of a step that could not make or change an entity. If the reason is a disk that is away,
// the other members keep the change, and this member tries again by itself.
func (a *Applier) failed(s step, why error) outcome {
	report := state.EntityReport{Status: state.EntityErrored, Reason: reasonOf(why)}
	waits := s.do == doChange && errors.Is(why, api.Unavailable) || s.do == doMake && s.part.Mark != ""
	if waits && !s.row.AwaitsMember(s.goal.Member) {
		report.Status = state.EntityUnavailable
		if s.part.Status == report.Status && s.part.Reason == report.Reason && s.part.Revision == s.row.Revision {
			return outcome{again: true} // the row says so already
		}
	}
	if _, noted := a.machine.note(s.row.ID); !noted && a.store.Local().CommandVersion() >= 2 {
		report.NotCreated = true
	}
	a.log.Warn("could not be made", "kind", s.row.Kind, "name", s.row.Name, "err", why)
	return outcome{report: &report, again: report.Status != state.EntityErrored}
}

// start makes an entity usable that was made before. It reports only if that changes what the row says.
func (a *Applier) start(ctx, work context.Context, s step) outcome {
	note := s.note
	if note.ID == "" { // the notes were lost, but the row says that the entity was made
		note = s.goal.note()
		note.Done = true
		if err := a.machine.cfg.Notes.SetMade(note); err != nil {
			return outcome{again: true}
		}
	}
	err := a.machine.start(work, note)
	switch {
	case err != nil && ctx.Err() != nil:
		return outcome{}
	case s.part.Status == state.EntityErrored:
		// A change of the entity has failed. Usable or not, the entity is not what the row says, so the row stays Errored.
		return outcome{again: err != nil}
	case err == nil && s.part.Status != state.EntityUnavailable && s.part.Reason == "":
		return outcome{}
	case err == nil:
		return outcome{report: &state.EntityReport{Status: state.EntityCreated}}
	}
	report := state.EntityReport{Status: state.EntityUnavailable, Reason: reasonOf(err)}
	if isDegraded(err) {
		report.Status = state.EntityCreated
	}
	if s.part.Status == report.Status && s.part.Reason == report.Reason {
		return outcome{again: true} // the row says so already
	}
	a.log.Warn("cannot be used at present, or not whole; it is tried again", "kind", s.row.Kind, "name", s.row.Name, "err", err)
	return outcome{report: &report, again: true}
}

// report tells the cluster the outcome of a step.
func (a *Applier) report(ctx context.Context, s step, body state.EntityReport) error {
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	body.ID, body.MemberID, body.Revision = s.row.ID, s.goal.Member, s.row.Revision
	_, err := raftstore.Propose(ctx, a.store, state.KindEntityReport, a.now(), nil, body)
	if err != nil {
		a.log.Debug("a report did not reach the cluster; it is tried again", "kind", s.row.Kind, "name", s.row.Name, "err", err)
	}
	return err
}

// ownKeys returns the keys of a configuration that each member has for itself.
func ownKeys(row *state.Entity, config map[string]string) map[string]string {
	own := maps.Clone(config)
	maps.DeleteFunc(own, func(key, _ string) bool { return !isOwnKey(row.Kind, row.Type, key) })
	return own
}

// reasonOf returns the message of an error and its hint, cut to the length that a row can have.
func reasonOf(err error) string {
	text := err.Error()
	var e *api.Error
	if errors.As(err, &e) && e.Hint != "" {
		text += " (" + e.Hint + ")"
	}
	return state.TruncateReason(text)
}
