package api

import (
	"context"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
)

const (
	pathRepository     = "/1.0/backup-repositories/{name}"
	pathOffsiteBackups = pathRepository + "/backups"
	pathOffsiteBackup  = pathOffsiteBackups + "/{backup}"
)

// offsiteRoutes returns the routes for backup repositories and their content. A witness runs no restic.
func offsiteRoutes() []Route {
	return []Route{
		{"GET", "/1.0/backup-repositories", trusted, anyMember, withView((*Server).repositoriesGet)},
		{"POST", "/1.0/backup-repositories", administrators, longRunning, confirmed(delegated(withBody((*Server).repositoriesPost)))},
		{"GET", pathRepository, trusted, anyMember, onRepository((*Server).repositoryGet)},
		{"PUT", pathRepository, administrators, anyMember, (*Server).repositoryPut},
		{"PATCH", pathRepository, administrators, anyMember, (*Server).repositoryPut},
		{"DELETE", pathRepository, administrators, anyMember, onRepository((*Server).repositoryDelete)},
		{"PUT", pathRepository + "/connection", administrators, longRunning, confirmed(delegated(withBody((*Server).repositoryConnect)))},
		{"POST", pathRepository + "/state", administrators, longRunning,
			confirmed(delegated(onRepository(andBody((*Server).repositoryAct))))},
		{"GET", pathKit, administrators, anyMember, confirmed(onRepository((*Server).kitGet))},
		{"POST", pathKit, administrators, anyMember, onRepository(andBody((*Server).kitPost))},
		{"GET", pathOffsiteBackups, trusted, longRunning, confirmed(delegated(onRepository((*Server).offsiteBackupsGet)))},
		{"POST", pathOffsiteBackups, trusted, longRunning, confirmed(onRepository((*Server).offsiteBackupsPost))},
		{"DELETE", pathOffsiteBackups, administrators, longRunning, confirmed(delegated(onRepository((*Server).offsiteBackupsDelete)))},
		{"GET", pathOffsiteBackup, trusted, longRunning, confirmed(delegated(onOffsiteBackup((*Server).offsiteBackupGet)))},
		{"GET", pathOffsiteBackup + "/files", trusted, longRunning, confirmed(delegated(onOffsiteBackup((*Server).offsiteFilesGet)))},
		{"GET", pathOffsiteBackup + "/content", trusted, longRunning, confirmed(delegated(onOffsiteBackup((*Server).offsiteContentGet)))},
		{"POST", pathOffsiteBackup + "/restore", trusted, longRunning, confirmed(inOneProject((*Server).offsiteRestorePost))},
		{"GET", "/1.0/backup-missing", trusted, longRunning, confirmed(delegated(inScope((*Server).backupMissingGet)))},
		{"DELETE", "/1.0/backup-missing/{id}", administrators, anyMember, (*Server).backupMissingDelete},
		{"GET", "/1.0/backup-status", trusted, anyMember, inScope((*Server).backupStatusGet)},
		{"POST", "/internal/cluster/offsite-backup", local, longRunning, withBody((*Server).clusterBackupPost)},
		serve(backups.OpenEndpoint, longRunning, (*Server).repositoryOpen),
	}
}

func onRepository(handle objectHandler[*state.BackupRepository]) handler {
	return lookUp((*Server).findRepository, handle)
}

// findRepository returns the backup repository that the path names.
func (s *Server) findRepository(c *call) (*raftstore.View, *state.BackupRepository, error) {
	view, err := s.viewFor(c)
	if err != nil {
		return nil, nil, err
	}
	r, err := view.BackupRepository(c.name("name"))
	if err != nil {
		return nil, nil, unlessStale(view, api.AsError(err))
	}
	return view, r, nil
}

func repositoryPart(r api.BackupRepository) api.BackupRepositoryPut { return r.BackupRepositoryPut }

func repositoryTag(r api.BackupRepository) any { return r.BackupRepositoryPut }

// showRepository returns what the caller may see of a repository.
func (s *Server) showRepository(c *call, view *raftstore.View, r *state.BackupRepository) api.BackupRepository {
	if c.caller.kind == RestrictedClient {
		put := api.BackupRepositoryPut{Description: r.Description, Config: api.ConfigMap{}}
		return api.BackupRepository{BackupRepositoryPut: put, Name: r.Name, Default: r.IsDefault(), Problems: []string{}}
	}
	return backups.Show(view.View, r, s.cfg.Now())
}

// repositoriesGet lists the backup repositories: GET /1.0/backup-repositories.
func (s *Server) repositoriesGet(c *call, view *raftstore.View) (reply, error) {
	return listed(c, view, view.BackupRepositories(), (*state.BackupRepository).URL,
		func(r *state.BackupRepository) api.BackupRepository { return s.showRepository(c, view, r) })
}

// repositoriesPost adds a backup repository: POST /1.0/backup-repositories.
func (s *Server) repositoriesPost(c *call, post api.BackupRepositoriesPost) (reply, error) {
	return created(resource("backup-repositories", post.Name)), s.cfg.Backups.Add(c.Context(), post, c.caller.requestor())
}

// repositoryGet shows a backup repository: GET /1.0/backup-repositories/NAME.
func (s *Server) repositoryGet(c *call, view *raftstore.View, r *state.BackupRepository) (reply, error) {
	shown := s.showRepository(c, view, r)
	return ok(view, shown).tag(repositoryTag(shown)), nil
}

// repositoryPut changes a backup repository: PUT and PATCH /1.0/backup-repositories/NAME.
func (s *Server) repositoryPut(c *call) (reply, error) {
	next, err := change(c, repositoryPart, repositoryTag)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Backups.Update(c.Context(), c.name("name"), next, c.caller.requestor())
}

// repositoryDelete makes the cluster forget a backup repository: DELETE /1.0/backup-repositories/NAME.
func (s *Server) repositoryDelete(c *call, _ *raftstore.View, r *state.BackupRepository) (reply, error) {
	return empty, s.cfg.Backups.Remove(c.Context(), r, c.caller.requestor())
}

// repositoryConnect changes the URL or the credentials: PUT /1.0/backup-repositories/NAME/connection.
func (s *Server) repositoryConnect(c *call, connection api.BackupConnection) (reply, error) {
	return empty, s.cfg.Backups.Connect(c.Context(), c.name("name"), connection, c.caller.requestor())
}

// repositoryOpen returns the ID of the repository that this member finds with a connection.
func (s *Server) repositoryOpen(c *call, connection api.BackupConnection) (string, error) {
	return s.cfg.Backups.Open(c.Context(), connection)
}

// repositoryAct performs an action on a backup repository: POST /1.0/backup-repositories/NAME/state.
func (s *Server) repositoryAct(
	c *call, view *raftstore.View, r *state.BackupRepository, post api.BackupRepositoryStatePost,
) (reply, error) {
	service := s.cfg.Backups
	var task operations.Task
	var description string
	var done func() map[string]any
	var err error
	switch post.Action {
	case api.RepositoryConfirm:
		err = api.Errorf(api.BadRequest, "The confirmation needs the recovery kit").
			WithHint("incus backup repo confirm %s --kit FILE, or POST %s/kit", r.Name, r.URL())
	case api.RepositoryPause, api.RepositoryResume:
		return empty, service.SetPaused(c.Context(), r, post.Action == api.RepositoryPause, c.caller.requestor())
	case api.RepositoryMakeDefault:
		return empty, service.MakeDefault(c.Context(), r, c.caller.requestor())
	case api.RepositoryAcknowledge:
		var count int
		description, err = "Acknowledging vanished backups", r.CheckWritable()
		task = func(ctx context.Context, progress operations.Progress) (err error) {
			count, err = service.Acknowledge(ctx, r.Ref(), progress.Under(backups.ProgressKey))
			return err
		}
		done = func() map[string]any { return map[string]any{"acknowledged": count} }
	case api.RepositoryBackUpCluster:
		description, err = "Backing up the cluster state", r.CheckWritable()
		task = func(ctx context.Context, progress operations.Progress) error {
			return service.BackUpCluster(ctx, r.Ref(), progress.Under(backups.ProgressKey))
		}
	case api.RepositoryPrune:
		description = "Pruning backup repository"
		task, err = service.PreparePrune(r)
	case api.RepositoryVerify:
		description = "Verifying backup repository"
		task, err = service.PrepareVerify(view.View, r, post)
	default:
		err = api.Errorf(api.BadRequest, "Unknown action %.40q", post.Action).
			WithHint("use pause, resume, default, back-up-cluster, prune, verify or acknowledge")
	}
	if err != nil {
		return reply{}, err
	}
	return s.runOffsite(c, "", description, map[string][]string{"backup_repositories": {r.URL()}}, task, done)
}

// runOffsite starts an operation that shows its progress, and that its requestor can cancel. done, if set, runs after a success, and
// returns the operation's final metadata.
func (s *Server) runOffsite(
	c *call, project, description string, resources map[string][]string, task operations.Task, done func() map[string]any,
) (reply, error) {
	run := func(ctx context.Context, op *operations.Op) error {
		err := task(ctx, op.Report)
		if err == nil && done != nil {
			op.SetMetadata(done())
		}
		return err
	}
	return c.begunByCaller(s.cfg.Operations.RunIn(project, description, resources, true, run))
}
