package offsite

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// pingTimeout limits the request for a repository's ping.url.
const pingTimeout = 30 * time.Second

// BackUpCluster adds the cluster state to a repository, and records the outcome.
func (s *Service) BackUpCluster(ctx context.Context, ref state.BackupRepositoryRef, progress Progress) error {
	r, err := s.awaitRepository(ctx, ref, progress)
	if err != nil {
		return err
	}
	origin := s.cfg.Store.Local().Cluster().BackupOrigin
	b := restic.Backup{Host: origin, Tags: clusterTags(origin), StreamName: stateFile, Progress: progress.of("uploading")}
	taken := s.cfg.Now()
	snapshot, err := s.uploadStream(ctx, r, b, s.cfg.WriteState)
	s.record(ctx, ref, "", snapshot, taken, err)
	if err == nil {
		s.ping(ctx, r)
	}
	return err
}

func clusterTags(origin string) []string {
	return []string{tag(tagOrigin, origin), tag(tagType, api.BackupOfCluster)}
}

// ping tells a monitor outside the cluster that all is well, if it is. The monitor raises the alarm when the requests stay away.
func (s *Service) ping(ctx context.Context, r *state.BackupRepository) {
	address := r.Config[schema.RepositoryPingURL]
	view := s.cfg.Store.Local().View
	fails := func(status *state.BackupStatus) bool {
		return status.Repository == r.Name && SubjectProblem(view, status, s.cfg.Now()) != ""
	}
	if address == "" || r.Maintenance.Damage+r.Maintenance.Failure != "" || slices.ContainsFunc(view.BackupStatuses(), fails) {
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
// ID, and the function that writes the backup.
func (s *Service) OpenClusterBackup(
	ctx context.Context, post api.ClusterBackupPost,
) (string, func(context.Context, io.Writer) error, error) {
	repositoryID, err := s.Open(ctx, post.Connection)
	if err != nil {
		return "", nil, err
	}
	snapshots, err := s.readableSnapshots(ctx, connect(post.Connection), restic.Filter{Tags: []string{tag(tagType, api.BackupOfCluster)}})
	if err != nil {
		return "", nil, err
	}
	b, err := chooseClusterBackup(snapshots, post.ID)
	if err != nil {
		return "", nil, err
	}
	b.repository = &state.BackupRepository{Connection: post.Connection}
	return repositoryID, s.dump(b, stateFile), nil
}

// chooseClusterBackup returns the backup whose ID begins with prefix, or else the latest one if all are of one cluster.
func chooseClusterBackup(snapshots []restic.Snapshot, prefix string) (*Backup, error) {
	var latest []*Backup // of each cluster, or all that match a prefix
	for _, snapshot := range slices.Backward(snapshots) {
		b, ok := parseSnapshot(snapshot)
		isSuperseded := prefix == "" && slices.ContainsFunc(latest, func(later *Backup) bool { return later.origin == b.origin })
		if ok && strings.HasPrefix(b.ID, prefix) && !isSuperseded {
			latest = append(latest, b)
		}
	}
	const listCommand = "restic snapshots --tag type=cluster"
	switch {
	case len(latest) == 1:
		return latest[0], nil
	case len(latest) == 0 && prefix == "":
		return nil, api.Errorf(api.NotFound, "The repository has no backup of a cluster's state").
			WithHint("set up a new server, add the repository with its kit, and restore the instances from it")
	case len(latest) == 0:
		return nil, api.Errorf(api.NotFound, "The repository has no backup %.64q of a cluster's state", prefix).
			WithHint("list them with: %s", listCommand)
	}
	var choices []string
	for _, b := range latest[:min(len(latest), 10)] {
		choices = append(choices, b.ID[:8]+" from "+b.CreatedAt.UTC().Format(time.RFC3339))
	}
	return nil, api.Errorf(api.BadRequest, "The repository has several clusters or backups that match: %s", strings.Join(choices, ", ")).
		WithHint("choose one with --backup ID; list them all with: %s", listCommand)
}
