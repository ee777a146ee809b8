package images

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/controller/warnings"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// maxWarnings limits the warnings about one member's unknown images. The log names all of them.
const maxWarnings = 50

// unknown returns the stored images that the database neither has nor has deleted.
func (s *Service) unknown(view *raftstore.View, stored []string) []string {
	history := s.historyOf(view)
	return slices.DeleteFunc(slices.Clone(stored), func(fingerprint string) bool {
		return view.ImageExists(fingerprint) || s.ledger.has(history, fingerprint)
	})
}

// advice describes an unknown image, with the commands that import and discard it.
func (s *Service) advice(view *raftstore.View, fingerprint string) string {
	host, discard := "this server", "incus image discard "+fingerprint
	if m, ok := view.Member(s.cfg.Store.ID()); ok && view.Cluster().Enabled {
		host, discard = m.Name, discard+" --target "+m.Name
	}
	if !s.Has(fingerprint) {
		return fmt.Sprintf("Image %.12s is not in the database; its unpacked copy in a storage pool of %s is kept. "+
			"It is used again if the original image is imported. To discard it: %s", fingerprint, host, discard)
	}
	dir := s.imageDir(fingerprint)
	files := filepath.Join(dir, unifiedName)
	if _, err := os.Stat(files); err != nil {
		files = filepath.Join(dir, metadataName) + " " + filepath.Join(dir, rootfsName)
	}
	return fmt.Sprintf("Image %.12s is not in the database; its files are kept. To import it, run as root on %s: incus image import %s ; to discard it: %s",
		fingerprint, host, files, discard)
}

// reportUnknown logs each unknown image once, and keeps this member's warnings in line with them. A stale view costs a
// linearizable read only if it shows a change.
func (s *Service) reportUnknown(ctx context.Context, view *raftstore.View, stored []string) error {
	unknown := s.unknown(view, stored)
	if slices.Equal(unknown, s.logged) && warnings.InSync(view.View, s.problems(view, unknown)) {
		return nil
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	unknown = s.unknown(view, stored)
	for _, fingerprint := range unknown {
		if _, logged := slices.BinarySearch(s.logged, fingerprint); !logged {
			s.cfg.Log.Warn(s.advice(view, fingerprint), "fingerprint", fingerprint)
		}
	}
	s.logged = unknown
	return warnings.Sync(ctx, s.cfg.Env, view.View, s.problems(view, unknown))
}

// problems describes the unknown images for this member's warnings.
func (s *Service) problems(view *raftstore.View, unknown []string) warnings.Observed {
	observed := warnings.Observed{Type: state.WarnImage, Member: s.cfg.Store.ID()}
	for _, fingerprint := range unknown[:min(len(unknown), maxWarnings)] {
		observed.Add(state.Problem{Entity: fingerprint, Severity: api.WarningModerate, Message: s.advice(view, fingerprint)})
	}
	return observed
}

// Discard deletes this member's files and unpacked copies of an image that no project has. It fails with api.InUse if a
// project has it, and with api.NotFound if this member does not.
func (s *Service) Discard(ctx context.Context, fingerprint string) error {
	if !state.IsFingerprint(fingerprint) {
		return api.Errorf(api.BadRequest, "Invalid image fingerprint %.80q", fingerprint).
			WithHint("specify all 64 digits, as in incus warning list --format yaml")
	}
	defer s.changed.Notify()
	if err := s.discardFiles(ctx, fingerprint); err != nil {
		return err
	}
	return s.deleteUnpacked(ctx, fingerprint)
}

func (s *Service) discardFiles(ctx context.Context, fingerprint string) error {
	defer s.locks.Lock(fingerprint)()
	view, err := s.cfg.Store.Read(ctx)
	switch {
	case err != nil:
		return err
	case view.ImageExists(fingerprint):
		return api.Errorf(api.InUse, "Image %.12s belongs to a project", fingerprint).WithHint("delete it there: incus image delete %.12s", fingerprint)
	case !s.Has(fingerprint) && !s.inPools.Get(fingerprint):
		return api.Errorf(api.NotFound, "This server has no files of image %.12s", fingerprint).
			WithHint("incus warning list shows the member that has them; select it with --target")
	}
	s.updateLedger(view, []string{fingerprint}, nil) // the reconciler completes the deletion after a failure
	return s.remove(fingerprint)
}
