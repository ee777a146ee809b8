package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/lock"
	"incusd/internal/config/schema"
	"incusd/internal/controller"
	"incusd/internal/host/restic"
	"incusd/internal/host/storage"
	"incusd/internal/peer"
	"incusd/internal/server/operations"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/placement"
	"incusd/internal/workload/refill"
	"incusd/internal/workload/volumes"
)

// Failpoints. Each is named after the step that precedes it.
const (
	PointCaptured  = "offsite.captured"  // the volumes are captured
	PointUploaded  = "offsite.uploaded"  // the backup is in the repository, and not yet recorded
	PointChecked   = "offsite.checked"   // the maintenance has checked the repository
	PointUnlisted  = "offsite.unlisted"  // the backups to delete have left the inventory, and are still in the repository
	PointForgotten = "offsite.forgotten" // restic has deleted them
	PointRetained  = "offsite.retained"  // the expired backups are forgotten, and not yet pruned
	PointFilled    = "offsite.filled"    // a restore has written one new volume
)

// Restic accesses repositories; *restic.Client implements it.
type Restic interface {
	Open(ctx context.Context, r restic.Repository) (id string, err error)
	Init(ctx context.Context, r restic.Repository) (id string, err error)
	Backup(ctx context.Context, r restic.Repository, b restic.Backup) (restic.Snapshot, error)
	Snapshots(ctx context.Context, r restic.Repository, f restic.Filter) ([]restic.Snapshot, error)
	Restore(ctx context.Context, r restic.Repository, to restic.Restore) error
	List(ctx context.Context, r restic.Repository, id, path string) (self restic.Node, children []restic.Node, err error)
	Dump(ctx context.Context, r restic.Repository, id, path string, w io.Writer) error
	Forget(ctx context.Context, r restic.Repository, ids []string) error
	IsTruncated(ctx context.Context, r restic.Repository, s restic.Snapshot) (bool, error)
	Prune(ctx context.Context, r restic.Repository) error
	Check(ctx context.Context, r restic.Repository, part, of int, progress restic.Progress) error
}

// Storage creates volumes in this member's pools; *storage.Manager implements it.
type Storage interface {
	CreateVolume(ctx context.Context, p storage.Pool, v storage.Volume, fill storage.Filler) error
	CreateBlockVolume(ctx context.Context, p storage.Pool, v storage.Volume, size int64, image io.Reader) error
}

// Config has the dependencies of a Service. All are required.
type Config struct {
	controller.Env
	Restic    Restic
	Storage   Storage
	Instances *instances.Service
	Volumes   *volumes.Service
	Entities  *entities.Service
	Images    *images.Service
	Refills   *refill.Service
	Placement *placement.Service
	Peer      peer.Transports
	// Operations tracks the scheduled work.
	Operations *operations.Registry
	// WriteState writes a backup of the cluster state.
	WriteState func(ctx context.Context, w io.Writer) error
	// CarryRevocations removes the access from a backup of the cluster state that a later one no longer grants, and returns warnings.
	CarryRevocations func(backup []byte, later io.Reader) ([]byte, []string, error)
	// ClockAgrees reports whether the other members confirm this member's clock.
	ClockAgrees func(ctx context.Context) bool
	// Dial connects to a repository's ping.url.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// processesPerOwner is the number of restic processes that each allowance of a Service grants to one Caller.owner.
const processesPerOwner = 2

// A Service takes and restores the backups of this member.
type Service struct {
	cfg  Config
	wake controller.Signal
	// locks has a key for each subject that is being backed up, and for each repository that is being maintained. requests has one
	// for each subject whose backup a client waits for.
	locks, requests lock.Mutex
	slots           uploadSlots
	// reads bounds the restic processes for the reads of each project. Downloads can take hours, and are bounded separately.
	reads, downloads *allowance.Limiter
	// fills bounds the volumes that the restricted clients of each project restore at once.
	fills *allowance.Limiter
	// listings has the latest list of each repository, by its ID. A backup never changes, so the list serves to look one up.
	listings lock.Map[[]restic.Snapshot]
	// measured says by a backup's ID whether it is truncated, and has nil for one that has not been examined.
	measured lock.Map[*bool]
	// retries has the backoff of each subject whose latest scheduled backup has failed.
	retries lock.Map[controller.ScheduleRetry]
	parents parents
}

// New returns a Service. It follows no schedule until Run is called.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, wake: controller.NewSignal(), slots: newUploadSlots(),
		reads:     &allowance.Limiter{PerOwner: processesPerOwner},
		downloads: &allowance.Limiter{PerOwner: processesPerOwner},
		fills:     &allowance.Limiter{PerOwner: processesPerOwner},
	}
}

// ProgressKey is the key of an operation's metadata for texts such as "uploading: 12.30MB of 1.00GB".
const ProgressKey = "backup_progress"

func ignoreProgress(string) {}

// stepProgress reports the bytes of a step, at most twice per second.
func stepProgress(progress func(string), step string) restic.Progress {
	progress(step)
	shown := time.Now()
	return func(done, total int64) {
		if total > 0 && time.Since(shown) >= 500*time.Millisecond {
			shown = time.Now()
			progress(fmt.Sprintf("%s: %s of %s", step, textfmt.DecimalSize(done), textfmt.DecimalSize(total)))
		}
	}
}

// setting returns the value of a repository's key, or its default.
func setting(r *state.BackupRepository, key string) string {
	k, _ := schema.RepositoryKeys.Find(key)
	return cmp.Or(r.Config[key], k.Default)
}

func connect(c api.BackupConnection) restic.Repository {
	return restic.Repository{URL: c.URL, Password: c.Password, Env: c.Environment}
}

// open returns what restic needs to access a repository.
func open(r *state.BackupRepository) restic.Repository {
	repository := connect(r.Connection)
	repository.UploadLimit, _ = api.ParseSize(r.Config[schema.RepositoryUploadLimit])
	return repository
}

// repositoryError gives an error of restic the reason api.RepositoryFailed, whose message restricted clients do not see. It leaves
// alone nil, an ended context, and an error about the requested file or the files that are backed up.
func repositoryError(err error) error {
	var known *api.Error
	isAboutRequest := errors.Is(err, api.NotFound) || errors.Is(err, api.BadRequest) && !errors.Is(err, restic.ErrWrongPassword)
	isAboutSource := errors.Is(err, api.SourceUnreadable) && !errors.Is(err, restic.ErrDamaged)
	if !errors.As(err, &known) || isAboutRequest || isAboutSource {
		return err
	}
	failure := *known
	failure.Reason = api.RepositoryFailed
	return &failure
}

// read runs use with what write writes. An error of write fails the reads, and the end of use cancels write.
func read(ctx context.Context, write func(context.Context, io.Writer) error, use func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		w.CloseWithError(write(ctx, w))
	}()
	err := use(r)
	cancel()
	r.Close()
	<-written
	return err
}
