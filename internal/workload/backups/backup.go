package backups

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/support"
	"incusd/internal/controller"
	"incusd/internal/host/restic"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/exports"
)

const (
	// storeTimeout limits a read from the store, and a proposal.
	storeTimeout = 30 * time.Second
	// beforeTimeout limits backups.before.
	beforeTimeout = time.Hour
)

// PrepareBackup validates a request for a backup of a subject of this member. The task calls done with the backup. PrepareBackup
// adds a warning to ctx for a damaged repository, and for each disk that the backup leaves out.
func (s *Service) PrepareBackup(
	ctx context.Context, view *state.View, r *state.BackupRepository, p state.Subject, c Caller, done func(api.OffsiteBackup),
) (operations.Task, error) {
	if err := c.permit(view, p.Project); err != nil {
		return nil, err
	}
	if err := r.CheckWritable(); err != nil {
		return nil, err
	}
	if err := checkReady(view, p); err != nil {
		return nil, err
	}
	if r.Maintenance.Damage != "" {
		support.Warn(ctx, []string{fmt.Sprintf("the repository %+q is damaged, and this backup may reuse its damaged data; "+
			"an administrator has to repair it", r.Name)})
	}
	if p.Instance != nil {
		support.Warn(ctx, omissionWarnings(view, p.Instance))
	}
	return func(ctx context.Context, progress operations.Progress) error {
		snapshot, err := s.backUpOnRequest(ctx, r, p.ID, progress.Under(ProgressKey))
		if err != nil {
			return err
		}
		b, _ := parseSnapshot(snapshot)
		b.Repository = r.Name
		done(b.OffsiteBackup)
		return nil
	}, nil
}

func checkReady(view *state.View, p state.Subject) error {
	if err := view.CheckData(p.ID); err != nil {
		return err
	}
	if !p.Ready || view.LacksData(p.ID) {
		return api.Errorf(api.Conflict, "The %s is being created or deleted, or has no data", p).WithHint("see incus backup status")
	}
	return view.CheckNotMoving(p.ID)
}

// isIncluded reports whether the backups of an instance include an attached volume.
func isIncluded(volume *state.Entity) bool { return !state.ExcludesBackups(volume.Config) }

// errRunning is the error of a backup while another one of the subject is in progress.
var errRunning = api.Errorf(api.InUse, "A backup of it is already in progress").WithHint("wait for its end; see incus backup status")

// backUpOnRequest is backUp for a client. It waits for a scheduled backup of the subject, which the client cannot foresee, and whose
// capture may precede the request.
func (s *Service) backUpOnRequest(ctx context.Context, r *state.BackupRepository, id string, progress func(string)) (restic.Snapshot, error) {
	endRequest, ok := s.requests.TryLock(id)
	if !ok {
		return restic.Snapshot{}, errRunning
	}
	defer endRequest()
	progress("waiting for other backups")
	unlock, err := s.locks.LockContext(ctx, id)
	if err != nil {
		return restic.Snapshot{}, err
	}
	defer unlock()
	return s.backUp(ctx, state.BackupRecord{BackupRepositoryRef: r.Ref(), Subject: id}, progress)
}

// backUp takes a backup of the subject of a record, which must be on this member. It completes and proposes the record unless ctx has
// ended. The caller holds the subject's lock.
func (s *Service) backUp(ctx context.Context, body state.BackupRecord, progress func(string)) (restic.Snapshot, error) {
	snapshot, taken, err := s.take(ctx, body, progress)
	if err == nil {
		if err := s.cfg.Failpoint.At(PointUploaded); err != nil {
			return snapshot, err
		}
	}
	s.record(ctx, body, snapshot, taken, err)
	return snapshot, err
}

// record proposes the outcome of a backup. If that fails, the schedule repeats the backup.
func (s *Service) record(ctx context.Context, body state.BackupRecord, snapshot restic.Snapshot, taken time.Time, failure error) {
	if ctx.Err() != nil {
		return
	}
	body.Member = s.cfg.Store.ID()
	body.Attempt = state.BackupOutcome{Snapshot: snapshot.ID, Time: taken.UTC(), Bytes: snapshot.Bytes}
	if failure != nil {
		body.Attempt = state.BackupOutcome{Failure: state.TruncateReason(failure.Error()), IsPublic: isPublic(failure)}
	}
	b, _ := parseSnapshot(snapshot)
	body.Volumes = b.contents()[1:]
	defer s.wake.Notify()
	if err := s.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupRecord, body, nil); err != nil {
		s.cfg.Log.Warn("cannot record the outcome of a backup", "repository", body.Name, "subject", body.Subject, "err", err)
	}
}

// isPublic reports whether a failure is of a kind that names neither the repository nor a path of the host.
func isPublic(failure error) bool {
	return !slices.Contains([]api.Reason{api.RepositoryFailed, api.EntityFailed, api.Internal}, api.AsError(failure).Reason)
}

// take runs backups.before, waits for an upload slot, and then captures and uploads a subject.
func (s *Service) take(
	ctx context.Context, body state.BackupRecord, progress func(string),
) (snapshot restic.Snapshot, taken time.Time, err error) {
	view := s.cfg.Store.Local()
	p, _ := view.Subject(body.Subject)
	if err := s.runBefore(ctx, p, progress); err != nil {
		return snapshot, taken, err
	}
	r, slot, err := s.awaitSlot(ctx, body.BackupRepositoryRef, p.Project, progress)
	if err != nil {
		return snapshot, taken, err
	}
	defer slot.release()
	progress("capturing")
	taken = s.cfg.Now()
	capture := s.captureVolume
	if p.Instance != nil {
		capture = s.captureInstance
	}
	from, err := capture(ctx, body.Subject)
	if err != nil {
		return snapshot, taken, err
	}
	defer from.close()
	status, hasStatus := view.BackupStatus(p.ID)
	from.isDefault = body.Scheduled && hasStatus && status.IsDefault
	if err := s.cfg.Failpoint.At(PointCaptured); err != nil {
		return snapshot, taken, err
	}
	snapshot, err = s.uploadFairly(ctx, slot, r, p, from, progress)
	return snapshot, taken, err
}

func (s *Service) runBefore(ctx context.Context, p state.Subject, progress func(string)) error {
	command := p.Config[api.BackupsBefore]
	if p.Instance == nil || command == "" {
		return nil
	}
	progress("running " + api.BackupsBefore)
	ctx, cancel := context.WithTimeout(ctx, beforeTimeout)
	defer cancel()
	if err := s.cfg.Instances.RunCommand(ctx, p.ID, command); err != nil {
		return api.Errorf(api.BadRequest, "The command in %s has failed: %v", api.BackupsBefore, err).
			WithHint("try it with incus exec %s -- sh -c COMMAND", p.Name)
	}
	return nil
}

// awaitSlot is awaitRepository for a backup that also needs an upload slot. It waits for a maintenance without the slot, which
// the backups to other repositories can use meanwhile.
func (s *Service) awaitSlot(
	ctx context.Context, ref state.BackupRepositoryRef, project string, progress func(string),
) (r *state.BackupRepository, slot *uploadSlot, err error) {
	for {
		if _, err := s.awaitRepository(ctx, ref, progress); err != nil {
			return nil, nil, err
		}
		progress("waiting for other backups")
		if slot, err = s.slots.acquire(ctx, project); err != nil {
			return nil, nil, err
		}
		if _, r, err = s.findWritable(ctx, ref); err != nil {
			slot.release()
			return nil, nil, err
		}
		if !r.Window.IsOpen(s.cfg.Now()) {
			return r, slot, nil
		}
		slot.release()
	}
}

// awaitRepository returns a writable repository once no member maintains it. A window ends by itself if its member dies.
func (s *Service) awaitRepository(
	ctx context.Context, ref state.BackupRepositoryRef, progress func(string),
) (*state.BackupRepository, error) {
	for {
		_, r, err := s.findWritable(ctx, ref)
		if err != nil || !r.Window.IsOpen(s.cfg.Now()) {
			return r, err
		}
		progress("waiting for the maintenance of the repository")
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		s.cfg.Await(bounded, controller.AllTables, func(view *state.View) bool {
			now, err := view.BackupRepository(ref.Name)
			return err != nil || now.Window != r.Window
		})
		cancel()
	}
}

// A source is a captured subject.
type source struct {
	index
	project string
	// trees has the captured directories by their paths in the backup; for a block volume, its device or image.
	trees map[string]string
	// history joins the storage.Captured.History of the trees.
	history string
	// isDefault says that the default schedule takes the backup.
	isDefault bool
	close     func()
}

func (s *Service) captureInstance(ctx context.Context, id string) (*source, error) {
	c, err := s.cfg.Instances.Capture(ctx, id, isIncluded)
	if err != nil {
		return nil, err
	}
	from := &source{project: c.Row.Project, trees: map[string]string{rootTree: c.Root.Path}, history: c.Root.History, close: c.Close}
	from.Instance, from.Profiles = exports.DescribeInstance(c.View, c.Row)
	from.Running, from.Addresses, from.Subvolumes = c.Row.Running, c.View.OverlayAddresses(id), c.Root.Subvolumes
	from.Disks = mountedVolumes(c.View, c.Row)
	for _, captured := range c.Volumes {
		v := describeVolume(captured.Row, captured.Subvolumes)
		v.Shared = v.Project != c.Row.Project
		from.Volumes = append(from.Volumes, v)
		from.trees[v.tree()] = captured.Path
		from.history += " " + captured.History
	}
	return from, nil
}

func (s *Service) captureVolume(ctx context.Context, id string) (*source, error) {
	captured, row, release, err := s.cfg.Volumes.Capture(ctx, id)
	if err != nil {
		return nil, err
	}
	v := describeVolume(row, captured.Subvolumes)
	trees := map[string]string{v.tree(): captured.Path}
	x := index{Volumes: []indexVolume{v}}
	return &source{index: x, project: row.Project, trees: trees, history: captured.History, close: release}, nil
}

func (s *Service) upload(
	ctx context.Context, r *state.BackupRepository, id string, from *source, progress func(string),
) (restic.Snapshot, error) {
	view, err := s.tagProject(ctx, from.project)
	if err != nil {
		return restic.Snapshot{}, err
	}
	from.Version = indexVersion
	encoded, err := json.MarshalIndent(from.index, "", "\t")
	if err != nil {
		return restic.Snapshot{}, err
	}
	tags, err := s.historyTags(ctx, r, false)
	if err != nil {
		return restic.Snapshot{}, err
	}
	if from.isDefault {
		tags = append(tags, tag(tagDefault, defaultMark(r)))
		if p, _ := view.Subject(id); p.Config[api.BackupsKeep] != "" {
			tags = append(tags, tagOwnRules)
		}
	}
	b := restic.Backup{Host: id, Tags: append(tags, from.tags(view, from.project)...), Progress: stepProgress(progress, "uploading")}
	if slices.Contains(b.Tags, tagBlock) {
		b.StreamName = blockFile
		return s.uploadStream(ctx, r, b, func(_ context.Context, w io.Writer) error {
			return writeImage(w, encoded, from.trees[from.Volumes[0].tree()])
		})
	}
	b.Files, b.Trees = map[string][]byte{indexFile: encoded}, from.trees
	parent := s.parents.choose(id, r.ID, from.history, s.cfg.Now())
	b.Parent = parent.snapshot
	snapshot, err := s.cfg.Restic.Backup(ctx, open(r), b)
	if err == nil {
		s.parents.advance(parent, snapshot.ID)
	}
	return snapshot, repositoryError(err)
}

func (s *Service) uploadStream(
	ctx context.Context, r *state.BackupRepository, b restic.Backup, write func(context.Context, io.Writer) error,
) (snapshot restic.Snapshot, err error) {
	err = read(ctx, write, func(stream io.Reader) error {
		b.Stream = stream
		snapshot, err = s.cfg.Restic.Backup(ctx, open(r), b)
		return err
	})
	return snapshot, repositoryError(err)
}

func writeImage(w io.Writer, index []byte, path string) error {
	image, err := os.Open(path)
	if err != nil {
		return err
	}
	defer image.Close()
	size, err := image.Seek(0, io.SeekEnd) // stat has no size for a device
	if err != nil {
		return err
	}
	return writeBlockFile(w, index, io.NewSectionReader(image, 0, size), size)
}

// tagProject returns a view in which a project has its backup tag.
func (s *Service) tagProject(ctx context.Context, project string) (*state.View, error) {
	if s.cfg.Store.Local().ProjectBackupTag(project) == "" {
		body := state.BackupTag{Project: project, Tag: uuid.NewString()}
		if err := s.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupTag, body, nil); err != nil {
			return nil, err
		}
	}
	return s.cfg.Store.Local().View, nil
}
