package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// pingTimeout limits the request for a repository's ping.url.
const pingTimeout = 30 * time.Second

// BackUpCluster adds the images that a repository lacks, and then the cluster state, which has their aliases.
func (s *Service) BackUpCluster(ctx context.Context, ref state.BackupRepositoryRef, progress func(string)) error {
	failure := s.backUpImages(ctx, ref, ownImages(s.cfg.Store.Local().View), progress)
	return cmp.Or(s.backUpState(ctx, ref, progress), failure) // the state is needed even more than an image
}

// backUpState adds the cluster state to a repository, and records the outcome.
func (s *Service) backUpState(ctx context.Context, ref state.BackupRepositoryRef, progress func(string)) error {
	r, err := s.awaitRepository(ctx, ref, progress)
	if err != nil {
		return err
	}
	if err := s.uploadState(ctx, r, false, progress); err != nil {
		return err
	}
	s.ping(ctx, r)
	return nil
}

// uploadState backs up the cluster state, and records the outcome. For claim, see historyTags.
func (s *Service) uploadState(ctx context.Context, r *state.BackupRepository, claim bool, progress func(string)) error {
	var snapshot restic.Snapshot
	taken := s.cfg.Now()
	// The backup is read later, so it includes at least these revocations.
	record := state.BackupRecord{BackupRepositoryRef: r.Ref(), Revocations: s.cfg.Store.Local().Cluster().Revocations.Count}
	tags, err := s.historyTags(ctx, r, claim)
	if err == nil {
		b := restic.Backup{
			Host: s.cfg.Store.Local().Cluster().BackupOrigin, Tags: append(tags, tag(tagType, api.BackupOfCluster)),
			StreamName: stateFile, Progress: stepProgress(progress, "uploading"),
		}
		snapshot, err = s.uploadStream(ctx, r, b, s.cfg.WriteState)
	}
	s.record(ctx, record, snapshot, taken, err)
	return err
}

// ping tells a monitor outside the cluster that all is well, if it is. The monitor raises the alarm when the requests stay away.
func (s *Service) ping(ctx context.Context, r *state.BackupRepository) {
	address := r.Config[schema.RepositoryPingURL]
	view := s.cfg.Store.Local().View
	schedules := SchedulesOf(view)
	fails := func(status *state.BackupStatus) bool {
		return (status.Repository == r.Name || status.In(r.Name).Defect != "") && schedules.Problem(status, s.cfg.Now()) != ""
	}
	isFaulty := r.Maintenance.Damage+r.Maintenance.Failure != "" || r.Vanished > 0
	if address == "" || isFaulty || slices.ContainsFunc(view.BackupStatuses(), fails) {
		return
	}
	if err := s.request(ctx, address); err != nil {
		s.cfg.Log.Warn("cannot request the ping.url of a backup repository", "repository", r.Name, "err", err)
	}
}

// request sends a GET. Its error omits the URL, which often contains a secret.
func (s *Service) request(ctx context.Context, address string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return errors.New("invalid URL")
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: s.cfg.Dial, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: pingTimeout}).Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return failure.Err
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return errors.New(response.Status)
	}
	return nil
}

// OpenClusterBackup finds a backup of the cluster state in a repository that this server need not know. It returns the repository's
// ID, and the function that writes the backup; see dumpState.
func (s *Service) OpenClusterBackup(
	ctx context.Context, post api.ClusterBackupPost,
) (string, func(context.Context, io.Writer) error, error) {
	repositoryID, err := s.Open(ctx, post.Connection)
	if err != nil {
		return "", nil, err
	}
	snapshots, err := s.readableSnapshots(ctx, connect(post.Connection), restic.Filter{})
	if err != nil {
		return "", nil, err
	}
	all := describeAll(s.cfg.Store.Local().View, &state.BackupRepository{Connection: post.Connection}, snapshots, s.cfg.Now())
	states := collect.Filter(all, func(b *Backup) bool { return b.Type == api.BackupOfCluster && strings.HasPrefix(b.ID, post.ID) })
	if err := s.markDefaults(ctx, states, time.Now()); err != nil {
		return "", nil, err
	}
	b, err := chooseClusterBackup(states, post.ID)
	if err != nil {
		return "", nil, err
	}
	warnOfDefect(ctx, b)
	if later := states[len(states)-1]; later.Defect != "" && later != b {
		support.Warn(ctx, []string{fmt.Sprintf("the later backup %.8s of the cluster state is %s, and is not used", later.ID, later.Defect)})
	}
	write, err := s.dumpState(ctx, b, all)
	return repositoryID, write, err
}

// chooseClusterBackup returns the only one of the backups that match a prefix, or without a prefix the default if all are of one cluster.
func chooseClusterBackup(states []*Backup, prefix string) (*Backup, error) {
	latest := collect.Filter(states, func(b *Backup) bool { return prefix != "" || len(b.DefaultFor) > 0 })
	slices.Reverse(latest)
	const listCommand = "restic snapshots --tag type=cluster"
	switch {
	case len(latest) == 1:
		return latest[0], nil
	case len(latest) == 0 && len(states) > 0:
		b := states[len(states)-1]
		return nil, api.Errorf(api.Conflict, "Every backup of the cluster's state has a defect; the latest, from %s, is %s",
			b.CreatedAt.UTC().Format(time.RFC3339), b.Defect).
			WithHint("check the clock of this server; to use that backup anyway, add --backup %.8s", b.ID)
	case len(latest) == 0 && prefix == "":
		return nil, api.Errorf(api.NotFound, "The repository has no backup of a cluster's state").
			WithHint("set up a new server, add the repository with its kit, and restore the instances from it")
	case len(latest) == 0:
		return nil, api.Errorf(api.NotFound, "The repository has no backup %.64q of a cluster's state", prefix).
			WithHint("list them with: %s", listCommand)
	}
	choices := collect.Map(latest[:min(len(latest), 10)], func(b *Backup) string {
		return b.ID[:8] + " from " + b.CreatedAt.UTC().Format(time.RFC3339)
	})
	return nil, api.Errorf(api.BadRequest, "The repository has several clusters or backups that match: %s", strings.Join(choices, ", ")).
		WithHint("choose one with --backup ID; list them all with: %s", listCommand)
}
