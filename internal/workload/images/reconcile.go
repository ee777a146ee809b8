package images

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// retryInterval is the delay after a failed round, such as one without a quorum.
const retryInterval = 10 * time.Second

// Run reconciles this member's files with the cluster state until ctx ends: it removes deleted images, also from
// storage pools, and reports which images this member has, known or not. It also replicates images from other members.
func (s *Service) Run(ctx context.Context) {
	s.sweepOnce()
	var copying sync.WaitGroup
	copying.Go(func() { s.upkeep(ctx) })
	copying.Go(func() { s.keepUpdated(ctx) })
	defer copying.Wait()
	loop := controller.Loop{
		Watch: controller.Entities, Wake: s.changed, Retry: retryInterval,
		Failure: "image reconciliation failed", Level: slog.LevelDebug,
	}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		err := s.reconcile(ctx, pass.View)
		if len(s.logged) > 0 { // unknown images may be removed by hand, and their warnings deleted
			pass.RepeatIn(retryInterval)
		}
		return err
	})
}

var (
	errNoState = errors.New("the database is not open")
	errPinned  = errors.New("a deleted image is still needed for a new instance")
)

// reconcile performs one round. It starts from the local view, which is cheap to read, and does a linearizable read
// only if there is work: files must not be deleted because the local view is stale.
func (s *Service) reconcile(ctx context.Context, view *raftstore.View) error {
	if s.historyOf(view) == "" {
		return errNoState
	}
	unlisted := s.listPools(ctx, view)
	stored, err := s.stored()
	if err != nil {
		return err
	}
	s.updateLedger(view, slices.DeleteFunc(slices.Clone(stored), func(fingerprint string) bool { return !view.ImageExists(fingerprint) }), nil)
	problems := []error{unlisted, s.reportHoldings(ctx, view)}
	for _, fingerprint := range s.ledger.list(s.historyOf(view)) {
		if !view.ImageExists(fingerprint) {
			problems = append(problems, s.removeDeleted(ctx, fingerprint, unlisted == nil))
		}
	}
	if stored, err = s.stored(); err == nil {
		err = s.reportUnknown(ctx, view, stored)
	}
	return errors.Join(append(problems, err)...)
}

// stored lists the images of which this member has files or unpacked copies, in order.
func (s *Service) stored() ([]string, error) {
	all, err := s.present()
	all = append(all, s.inPools.IDs()...)
	slices.Sort(all)
	return slices.Compact(all), err
}

// holdings returns the report that corrects the state's record of this member's files.
func (s *Service) holdings(view *raftstore.View) (state.ImageFiles, error) {
	report := state.ImageFiles{MemberID: s.cfg.Store.ID()}
	present, err := s.present()
	if err != nil || view.IsWitness(report.MemberID) { // files from before its join do not make a witness a holder
		return report, err
	}
	recorded := view.ImagesOn(report.MemberID)
	for _, fingerprint := range present {
		if _, ok := slices.BinarySearch(recorded, fingerprint); !ok && view.ImageExists(fingerprint) {
			report.Has = append(report.Has, fingerprint)
		}
	}
	for _, fingerprint := range recorded {
		if _, ok := slices.BinarySearch(present, fingerprint); !ok {
			report.Lacks = append(report.Lacks, fingerprint)
		}
	}
	return report, nil
}

// reportHoldings tells the cluster which files this member has gained or lost.
func (s *Service) reportHoldings(ctx context.Context, view *raftstore.View) error {
	if report, err := s.holdings(view); err != nil || len(report.Has)+len(report.Lacks) == 0 {
		return err
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	report, err := s.holdings(view)
	if err != nil || len(report.Has)+len(report.Lacks) == 0 {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageFiles, report, nil)
}

// removeDeleted removes the files and unpacked copies of a deleted image, unless a project has added it meanwhile. It
// holds the image's lock, which excludes such an addition. The image leaves the ledger only if all pools were listed.
func (s *Service) removeDeleted(ctx context.Context, fingerprint string, poolsListed bool) error {
	unlock := s.locks.Lock(fingerprint)
	view, err := s.cfg.Store.Read(ctx)
	if err != nil || !s.isDeleted(view, fingerprint) {
		unlock()
		return err
	}
	if s.checkPin(fingerprint) {
		err = errPinned
	} else if s.Has(fingerprint) {
		s.cfg.Log.Info("removing the files of a deleted image", "fingerprint", fingerprint)
		err = s.remove(fingerprint)
	}
	unlock()
	// An unpacking holds the pool's lock while it waits for the image's, so the reverse order could deadlock.
	if err := errors.Join(err, s.deleteUnpacked(ctx, fingerprint)); err != nil || !poolsListed {
		return err
	}
	defer s.locks.Lock(fingerprint)()
	if s.Has(fingerprint) || s.inPools.Get(fingerprint) {
		return nil // it was added again
	}
	s.updateLedger(view, nil, []string{fingerprint})
	return nil
}

// pinDuration is how long the files of an image are kept after it was resolved for an instance, even if it is deleted
// or replaced meanwhile.
const pinDuration = 5 * time.Minute

// checkPin reports whether an image is pinned, and drops a pin that has expired.
func (s *Service) checkPin(fingerprint string) bool {
	if time.Since(s.pinned.Get(fingerprint)) < pinDuration {
		return true
	}
	s.pinned.Delete(fingerprint)
	return false
}
