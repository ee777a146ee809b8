package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/controller"
	"incusd/internal/host/restic"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// OpenEndpoint returns the ID of the repository that a member finds with a connection.
var OpenEndpoint = peer.Post[api.BackupConnection, string]("/internal/backup-repositories/open")

// proofTimeout limits the wait for the members that open a repository.
const proofTimeout = 45 * time.Second

// Show returns a repository as administrators see it.
func Show(view *state.View, r *state.BackupRepository, now time.Time) api.BackupRepository {
	return api.BackupRepository{
		BackupRepositoryPut: api.BackupRepositoryPut{Description: r.Description, Config: state.WithoutEmpty(r.Config)},
		Name:                r.Name, URL: restic.RedactURL(r.Connection.URL), ID: r.ID,
		Default: r.IsDefault(), Vanished: r.Vanished, Paused: r.Paused, RestoredFrom: r.RestoredFrom, KitConfirmed: r.KitConfirmed,
		ClusterBackupAt: r.Cluster.Time, CheckedAt: r.Maintenance.CheckedAt, RestoreTestedAt: r.Maintenance.RestoreTestedAt,
		Problems: RepositoryProblems(view, r, now),
	}
}

// errNotOpened is the detail of a failure of Add that has no other, if the repository was certainly not initialized.
const errNotOpened api.Detail = "repository_not_opened"

// Add opens or initializes a repository, and records it once all online hosts have opened it too.
func (s *Service) Add(ctx context.Context, post api.BackupRepositoriesPost, by *api.EventRequestor) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	body := state.BackupRepositoryCreate{
		Name: post.Name, Description: post.Description, Config: state.WithoutEmpty(post.Config), Connection: post.Connection,
	}
	if err := cmp.Or(view.CheckNewBackupRepository(&body), checkConfig(view.View, body.Config)); err != nil {
		return err
	}
	body.ID, err = s.Open(ctx, post.Connection)
	if errors.Is(err, restic.ErrNoRepository) && !post.MustExist {
		body.ID, err = s.cfg.Restic.Init(ctx, connect(post.Connection))
	} else if failure, ok := errors.AsType[*api.Error](err); ok && failure.Detail == "" {
		err = failure.WithDetail(errNotOpened)
	}
	if err != nil {
		return repositoryError(err)
	}
	if err := s.proveAccess(ctx, view.View, post.Connection, body.ID); err != nil {
		return err
	}
	defer s.wake.Notify()
	return s.cfg.Propose(ctx, state.KindBackupRepositoryCreate, body, by)
}

// checkConfig validates the configuration of a repository. It refuses the keys that a member would not know.
func checkConfig(view *state.View, config map[string]string) error {
	if config[api.RepositoryDefaultSchedule]+config[schema.RepositoryDefaultKeep] != "" && !view.Has(state.FeatureDefaultBackups) {
		return api.Errorf(api.UpgradeUnfinished, "The keys default.* cannot be set until all members are upgraded")
	}
	return schema.CheckRepository(config)
}

// MakeDefault makes a repository the default. The backups that this schedules begin at once.
func (s *Service) MakeDefault(ctx context.Context, r *state.BackupRepository, by *api.EventRequestor) error {
	return s.cfg.Propose(ctx, state.KindBackupRepositoryDefault, r.Ref(), by)
}

// Open returns the ID of the repository that this member finds with a connection.
func (s *Service) Open(ctx context.Context, c api.BackupConnection) (string, error) {
	if err := restic.CheckRepository(connect(c)); err != nil {
		return "", err
	}
	id, err := s.cfg.Restic.Open(ctx, connect(c))
	return id, repositoryError(err)
}

// proveAccess fails unless all other online hosts find the repository with that ID. It warns about the offline ones.
func (s *Service) proveAccess(ctx context.Context, view *state.View, c api.BackupConnection, id string) error {
	var others []*state.Member
	for _, m := range view.Hosts() {
		switch {
		case m.ID == s.cfg.Store.ID():
		case m.Offline:
			support.Warn(ctx, []string{fmt.Sprintf("the member %q is offline, so its access to the repository is not tested", m.Name)})
		default:
			others = append(others, m)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, proofTimeout)
	defer cancel()
	for _, result := range peer.All(others, func(m *state.Member) (string, error) { return OpenEndpoint.Call(ctx, s.cfg.Peer, m, c) }) {
		if result.Err == nil && result.Value != id {
			result.Err = errors.New("it finds another repository there")
		}
		if result.Err != nil {
			return api.Errorf(api.RepositoryFailed, "The member %q cannot use the repository: %v", result.Member.Name, result.Err).
				WithHint("every member needs restic and access to the same repository; a directory has to be a shared file system")
		}
	}
	return nil
}

// Connect changes how a repository is reached. The connection must lead to the same repository. An empty URL or password keeps the
// stored one, and so does an empty environment if the URL stays.
func (s *Service) Connect(ctx context.Context, name string, c api.BackupConnection, by *api.EventRequestor) error {
	view, r, err := s.find(ctx, name)
	if err != nil {
		return err
	}
	old := r.Connection
	c.URL, c.Password = cmp.Or(c.URL, old.URL), cmp.Or(c.Password, old.Password)
	if len(c.Environment) == 0 && c.URL == old.URL {
		c.Environment = old.Environment
	}
	id, err := s.Open(ctx, c)
	if err != nil {
		return err
	}
	if id != r.ID {
		return api.Errorf(api.Conflict, "There is another repository at %s than %q", restic.RedactURL(c.URL), r.Name).
			WithHint("add it under another name: incus backup repo add")
	}
	if err := s.proveAccess(ctx, view, c, id); err != nil {
		return err
	}
	if c.URL == old.URL && c.Password == old.Password && maps.Equal(c.Environment, old.Environment) {
		return nil
	}
	return s.update(ctx, r, state.BackupRepositoryUpdate{Connection: &c}, by)
}

// Update changes the description and the configuration. If another request changes them first, change is called again.
func (s *Service) Update(
	ctx context.Context, name string, change func(api.BackupRepository) (api.BackupRepositoryPut, error), by *api.EventRequestor,
) error {
	return controller.Repeat(func() error {
		view, r, err := s.find(ctx, name)
		if err != nil {
			return err
		}
		put, err := change(Show(view, r, s.cfg.Now()))
		if err != nil {
			return err
		}
		put.Config = state.WithoutEmpty(put.Config)
		if err := checkConfig(view, put.Config); err != nil {
			return err
		}
		return controller.MarkStale(s.update(ctx, r, state.BackupRepositoryUpdate{Settings: &put, Expect: r.Hash()}, by))
	})
}

// SetPaused stops or resumes all writes to a repository. A backup that is being uploaded is completed. A restored or superseded
// cluster resumes by claiming the repository, with a backup of its state.
func (s *Service) SetPaused(ctx context.Context, r *state.BackupRepository, paused bool, by *api.EventRequestor) error {
	if !paused && (r.Superseded || !r.RestoredFrom.IsZero()) {
		if err := s.uploadState(ctx, r, true, ignoreProgress); err != nil {
			return err
		}
	}
	return s.update(ctx, r, state.BackupRepositoryUpdate{Paused: &paused}, by)
}

func (s *Service) update(ctx context.Context, r *state.BackupRepository, body state.BackupRepositoryUpdate, by *api.EventRequestor) error {
	body.BackupRepositoryRef = r.Ref()
	defer s.wake.Notify()
	return s.cfg.Propose(ctx, state.KindBackupRepositoryUpdate, body, by)
}

// Remove makes the cluster forget a repository. The repository itself is not touched.
func (s *Service) Remove(ctx context.Context, r *state.BackupRepository, by *api.EventRequestor) error {
	defer s.wake.Notify()
	return s.cfg.Propose(ctx, state.KindBackupRepositoryDelete, r.Ref(), by)
}

// find returns a linearizable view, and a repository in it.
func (s *Service) find(ctx context.Context, name string) (*state.View, *state.BackupRepository, error) {
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return nil, nil, err
	}
	r, err := view.BackupRepository(name)
	return view.View, r, err
}

// findWritable is find for a repository that was looked up earlier, and must be neither replaced nor paused.
func (s *Service) findWritable(ctx context.Context, ref state.BackupRepositoryRef) (*state.View, *state.BackupRepository, error) {
	view, r, err := s.find(ctx, ref.Name)
	if err != nil {
		return nil, nil, err
	}
	if r.ID != ref.ID {
		return nil, nil, api.Errorf(api.Conflict, "The backup repository %q was replaced meanwhile", ref.Name).WithHint("try again")
	}
	return view, r, r.CheckWritable()
}
