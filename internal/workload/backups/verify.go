package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/server/operations"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// maxNamedDefects bounds the subjects that the error of a verification names.
const maxNamedDefects = 10

// PrepareVerify returns the task that reads all data of a repository, and fails if a backup has vanished, or if the latest one of
// an existing or lost subject has a defect. With post.Restore, the task also restores those into temporary volumes on this member.
func (s *Service) PrepareVerify(view *state.View, r *state.BackupRepository, post api.BackupRepositoryStatePost) (operations.Task, error) {
	if err := r.CheckWritable(); err != nil { // a check locks the repository
		return nil, err
	}
	switch {
	case !post.Restore && post.Pool != "":
		return nil, api.Errorf(api.BadRequest, "Only a trial restore uses a storage pool").WithHint("add --restore, or omit --storage")
	case post.Pool != "" && view.PoolDriver(post.Pool) == "":
		return nil, api.Errorf(api.NotFound, "Storage pool %.80q not found", post.Pool).WithHint("see incus storage list")
	}
	return func(ctx context.Context, progress operations.Progress) error {
		var in *inspection
		err := s.inWindow(ctx, r.Ref(), progress.Under(ProgressKey), func(w *window) (err error) {
			if err := w.check(ctx, 1, 1); err != nil {
				return err
			}
			in, err = w.inspect(ctx, nil)
			return err
		})
		if err != nil {
			return err
		}
		if !post.Restore {
			return in.findingsError(r)
		}
		t := &trial{Service: s, view: in.view, pool: post.Pool, progress: progress.Under(ProgressKey)}
		return t.run(ctx, r, in)
	}, nil
}

// listSome joins the first texts, and counts the others.
func listSome(all []string) string {
	named := slices.Clone(all[:min(len(all), maxNamedDefects)])
	if more := len(all) - len(named); more > 0 {
		named = append(named, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(named, "; ")
}

// findingsError returns the error that names the subjects without a usable latest backup, and the backups that have vanished; nil if
// there are none.
func (in *inspection) findingsError(r *state.BackupRepository) error {
	defects := in.defectsError(r)
	if len(in.vanished) == 0 && defects == nil {
		return nil
	}
	if len(in.vanished) == 0 {
		return defects
	}
	message := fmt.Sprintf("%s vanished from %q: %s",
		textfmt.Count(len(in.vanished), "backup"), r.Name, listSome(collect.Map(in.vanished, vanishedBackup.String)))
	hint := "find out who has deleted them; to give them up, run: incus backup repo acknowledge " + r.Name
	if defects != nil {
		message, hint = defects.Message+". "+message, defects.Hint+". Then "+hint
	}
	return api.Errorf(api.Conflict, "%s", message).WithHint("%s", hint)
}

func (in *inspection) defectsError(r *state.BackupRepository) *api.Error {
	all := slices.Concat(in.lostDefects, in.defects)
	if len(all) == 0 {
		return nil
	}
	hint := "schedules take new backups now; take the others with incus backup create, and see incus backup status --all-projects"
	if slices.ContainsFunc(in.defects, func(defect string) bool { return strings.HasSuffix(defect, api.BackupTooLarge) }) {
		hint = "raise the size of the volume or root disk that incus backup status --all-projects names, and verify again"
	}
	if len(in.lostDefects) > 0 {
		hint = "restore what is lost with incus backup restore --missing, or give it up with incus backup dismiss, and verify again"
	}
	return api.Errorf(api.Conflict, "The latest backups in %q are not all usable: %s", r.Name, listSome(all)).WithHint("%s", hint)
}
