package refill

import (
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

const (
	// surveyInterval is how often the pools are listed while a record is marked, and the longest delay after a failure.
	surveyInterval = 10 * time.Second
	// firstRetry is short, because the pools are probably just being created or mounted.
	firstRetry = 100 * time.Millisecond
	// surveyTimeout bounds one survey.
	surveyTimeout = 5 * time.Minute
	// maxFindings bounds the findings in one command.
	maxFindings = 500
)

// errUndecided says that the member has yet to create a pool, or to look for a custom volume.
var errUndecided = errors.New("the storage pools are not ready")

// An outcome says what a survey has left open.
type outcome struct {
	// cluster is the ID of the surveyed cluster, which a restore changes.
	cluster string
	// undecided has the IDs of the records that may or may not have data.
	undecided map[string]bool
}

// IsUndecided reports whether this member has yet to find out if one of its records has data.
func (s *Service) IsUndecided(view *state.View, p state.Subject) bool {
	if p.MemberID != s.cfg.Store.ID() || p.IsMarked() || !view.MayLackData(p.MemberID) {
		return false
	}
	last := s.surveyed.Load()
	if last == nil || last.cluster != view.Cluster().ID || last.undecided[p.ID] {
		return true
	}
	current, _ := s.cfg.Store.Local().Subject(p.ID) // view may be older than that survey
	return current.IsMarked()
}

// Trigger makes Run survey the pools, as it must after the local database was replaced. It does not block.
func (s *Service) Trigger() { s.wake.Notify() }

// Run surveys the pools at the start, and repeatedly while a record of this member is marked, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	loop := controller.Loop{Wake: s.wake, Retry: firstRetry, MaxRetry: surveyInterval}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		err := s.Survey(ctx)
		isOwn := func(p state.Subject) bool { return p.MemberID == s.cfg.Store.ID() }
		if err == nil && slices.ContainsFunc(s.cfg.Store.Local().RecordsWithoutData(), isOwn) {
			pass.RepeatIn(surveyInterval)
		}
		return err
	})
}

// Survey compares the rows of a member that has succeeded another one with its pools. It marks the records whose data are
// missing, ends the marks of the others, and drops the rows of their missing snapshots. It fails if it could not decide about all.
func (s *Service) Survey(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	unlock, err := s.surveying.LockContext(ctx, "")
	if err != nil {
		return err
	}
	defer unlock()
	member := s.cfg.Store.ID()
	view, err := s.cfg.ReadWithin(ctx, surveyInterval) // before the listing: a row that is complete now has had its data since
	if err != nil {
		return err
	}
	pools := inventory{service: s}
	var findings []state.DataFinding
	var problem error
	result := &outcome{cluster: view.Cluster().ID, undecided: map[string]bool{}}
	for _, p := range inheritedRecords(view.View, member) {
		found, err := s.examine(ctx, view.View, &pools, p)
		findings = append(findings, found...)
		if err != nil {
			problem = err
			result.undecided[p.ID] = true
		}
	}
	for batch := range slices.Chunk(findings, maxFindings) {
		if err := s.cfg.Propose(ctx, state.KindDataReport, state.DataReport{MemberID: member, Findings: batch}, nil); err != nil {
			return err
		}
	}
	s.surveyed.Store(result)
	if len(findings) > 0 {
		s.cfg.Snapshots.Trigger() // it completes the snapshots of a volume that was renamed just before a crash
	}
	return problem
}

// inheritedRecords returns the instances and custom volumes of a member whose rows may be older than its disks.
func inheritedRecords(view *state.View, member string) (all []state.Subject) {
	if !view.MayLackData(member) {
		return nil
	}
	add := func(id string) {
		if p, _ := view.Subject(id); p.MemberID == member && view.CheckNotMoving(id) == nil {
			all = append(all, p)
		}
	}
	for _, e := range view.Entities(state.EntityVolume) {
		if !e.Deleting && !e.Filling {
			add(e.ID)
		}
	}
	for _, i := range view.InstancesOn(member) {
		if i.Phase == state.InstanceCreated {
			add(i.ID)
		}
	}
	return all
}

// examine returns the findings that would change a record or its snapshots.
func (s *Service) examine(ctx context.Context, view *state.View, pools *inventory, p state.Subject) ([]state.DataFinding, error) {
	unlock, idle := s.writing.TryLock(p.ID)
	if !idle {
		return nil, nil
	}
	defer unlock()
	finding := state.DataFinding{ID: p.ID, Pool: p.Pool, Generation: p.Generation, Missing: true}
	if p.Instance != nil {
		finding.Root = p.Instance.Root()
	}
	present, err := pools.keys(ctx, p.Pool)
	if row, ok := view.Pool(p.Pool); err != nil && ok && row.Members[p.MemberID].NotCreated { // this server has never had the pool
		if p.IsMarked() {
			return nil, nil
		}
		return []state.DataFinding{finding}, nil
	}
	hasData := present[volumeOf(p).Key()]
	switch {
	case err != nil:
		return nil, err
	case p.IsMarked() && !hasData:
		return nil, s.cleanUp(ctx, p.ID, present)
	case p.IsMarked():
		finding.Missing = false
		s.Trigger() // for its snapshots
		return []state.DataFinding{finding}, nil
	case p.Volume != nil && !isApplied(p): // package entities decides, since the volume may still have another name
		return nil, errUndecided
	case p.Instance != nil && p.Instance.Operation().Kind != "":
		return nil, errUndecided
	case p.Instance != nil && !hasData:
		return []state.DataFinding{finding}, nil
	}
	var findings []state.DataFinding
	for _, snap := range view.Snapshots(p.ID) {
		finding.ID = snap.ID
		if hasData && !present[storage.SnapshotVolume(snap.ID).Key()] {
			findings = append(findings, finding)
		}
	}
	return findings, nil
}

// isApplied reports whether the member of a custom volume has reconciled its row, or has given up.
func isApplied(p state.Subject) bool {
	part := p.Volume.Members[p.MemberID]
	return part.Revision == p.Volume.Revision && (part.Status == state.EntityCreated || part.Status == state.EntityErrored)
}

// cleanUp is discardRemains for a record whose listing may be older than a refill.
func (s *Service) cleanUp(ctx context.Context, id string, present map[string]bool) error {
	view := s.cfg.Store.Local()
	p, _ := view.Subject(id)
	switch {
	case !p.IsMarked(), p.Instance != nil && p.Instance.Operation().Kind != "": // the command that ends the refill may still commit
		return nil
	case len(view.UnsettledSnapshots(id)) == 0 && (p.Volume == nil || !present[stagedVolume(p, "").Key()]):
		return nil
	}
	if present, err := (&inventory{service: s}).keys(ctx, p.Pool); err != nil || present[volumeOf(p).Key()] {
		return err
	}
	return s.discardRemains(ctx, p)
}

// An inventory lists each pool once.
type inventory struct {
	service *Service
	pools   map[string]listing
}

type listing struct {
	keys map[string]bool
	err  error
}

// keys returns the keys of the volumes and snapshots in a pool.
func (in *inventory) keys(ctx context.Context, name string) (map[string]bool, error) {
	if l, ok := in.pools[name]; ok {
		return l.keys, l.err
	}
	l := listing{keys: map[string]bool{}}
	var volumes []storage.Volume
	pool, err := in.service.cfg.Pool(name)
	if err == nil {
		volumes, err = in.service.cfg.Storage.Volumes(ctx, pool)
	}
	if errors.Is(err, api.Unavailable) {
		err = api.AsError(err).WithHint("see incus storage show %s", name)
	}
	l.err = err
	for _, v := range volumes {
		l.keys[v.Key()] = true
	}
	collect.Put(&in.pools, name, l)
	return l.keys, l.err
}
