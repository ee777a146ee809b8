package state

import (
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"incusd/api"
)

// MaxBackupRepositories bounds the repositories of a cluster.
const MaxBackupRepositories = 16

// A BackupRepository is a restic repository outside the cluster. The repository itself lists the backups; the state has
// the latest results, and an inventory of IDs.
type BackupRepository struct {
	// ID is the one that restic has given the repository.
	ID          string               `json:"id"`
	Name        string               `json:"name"`
	Description string               `json:"description,omitempty"`
	Config      map[string]string    `json:"config,omitempty"`
	Connection  api.BackupConnection `json:"connection"`
	// Paused forbids writing to the repository. RestoredFrom is the time of the cluster backup whose restore has set it.
	Paused       bool      `json:"paused,omitempty"`
	RestoredFrom time.Time `json:"restored_from,omitzero"`
	// Superseded says that it is paused because a cluster that was rebuilt or recovered from this one writes to it.
	Superseded   bool `json:"superseded,omitempty"`
	KitConfirmed bool `json:"kit_confirmed,omitempty"`
	// Cluster is the outcome of the backups of the cluster state.
	Cluster     BackupOutcome     `json:"cluster,omitzero"`
	Window      BackupWindow      `json:"window,omitzero"`
	Maintenance BackupMaintenance `json:"maintenance,omitzero"`
	// Revocations is the Count of the cluster's revocations that the latest backup of the cluster state includes.
	Revocations uint64 `json:"revocations,omitempty"`
	// AddedAt tells the backups since the repository was added from earlier ones. It is zero if release 0.5.0 or earlier has added it.
	AddedAt time.Time `json:"added_at,omitzero"`
	// DefaultSince is when it became the default repository; zero for the others.
	DefaultSince time.Time `json:"default_since,omitzero"`
	// Inventoried says that its backups have been listed for the inventory. Vanished counts those that the latest list has lacked.
	Inventoried bool `json:"inventoried,omitempty"`
	Vanished    int  `json:"vanished,omitempty"`
}

// Format implements fmt.Formatter. It leaves out the secrets.
func (r BackupRepository) Format(f fmt.State, _ rune) {
	_, _ = io.WriteString(f, "backup repository "+r.Name)
}

// LogValue implements slog.LogValuer.
func (r BackupRepository) LogValue() slog.Value { return slog.StringValue(r.Name) }

// Hash is a SHA-256 of the description and the configuration, in hex.
func (r *BackupRepository) Hash() string { return hashOf(r.Description, r.Config) }

// ConnectionHash is a SHA-256 of the URL, the password and the credentials, in hex.
func (r *BackupRepository) ConnectionHash() string { return hashOf(r.Connection) }

// URL returns the repository's URL in the API.
func (r *BackupRepository) URL() string { return source("/1.0/backup-repositories", r.Name) }

// CheckWritable rejects a change of a paused repository.
func (r *BackupRepository) CheckWritable() error {
	if !r.Paused {
		return nil
	}
	return api.Errorf(api.Conflict, "The backup repository %q is paused", r.Name).
		WithHint("unless another cluster with the same instances still uses it: incus backup repo resume %s", r.Name)
}

var backupRepositoryTable = &table[BackupRepository]{
	name:    "backup-repository",
	topic:   topicOther,
	indexes: []index[BackupRepository]{{name: primary, key: func(r *BackupRepository) string { return r.Name }}},
	limit:   MaxBackupRepositories,
	member:  retain[BackupRepository](), // the window of a former member expires by itself
}

// BackupRepositories returns all repositories, by name.
func (v *View) BackupRepositories() []*BackupRepository {
	return backupRepositoryTable.list(v.txn, primary)
}

// BackupRepository returns the repository of that name, or fails with api.NotFound.
func (v *View) BackupRepository(name string) (*BackupRepository, error) {
	if r, ok := backupRepositoryTable.get(v.txn, primary, name); ok {
		return r, nil
	}
	return nil, api.Errorf(api.NotFound, "Backup repository %.80q not found", name).
		WithHint("see incus backup repo list; an administrator adds one with incus backup repo add")
}

const (
	KindBackupRepositoryCreate = "backup-repository.create"
	KindBackupRepositoryUpdate = "backup-repository.update"
	KindBackupRepositoryDelete = "backup-repository.delete"
)

var backupRepositoryCommands = []command{
	declare(KindBackupRepositoryCreate, applyBackupRepositoryCreate, requireAdmin),
	declare(KindBackupRepositoryUpdate, applyBackupRepositoryUpdate, requireAdmin),
	declare(KindBackupRepositoryDelete, applyBackupRepositoryDelete, requireAdmin),
	declare(KindBackupRepositoryDefault, applyBackupRepositoryDefault, requireAdmin).needs(FeatureDefaultBackups),
}

// BackupRepositoryCreate is the body of "backup-repository.create".
type BackupRepositoryCreate struct {
	ID          string               `json:"id"`
	Name        string               `json:"name"`
	Description string               `json:"description,omitempty"`
	Config      map[string]string    `json:"config,omitempty"`
	Connection  api.BackupConnection `json:"connection"`
}

// CheckNewBackupRepository returns the error with which "backup-repository.create" would reject b. The ID may be empty.
func (v *View) CheckNewBackupRepository(b *BackupRepositoryCreate) error {
	if err := api.ValidateName(b.Name); err != nil {
		return api.Errorf(api.NameInvalid, "Invalid backup repository name %.80q: %v", b.Name, err)
	}
	for _, r := range v.BackupRepositories() {
		if r.Name == b.Name || r.ID == b.ID {
			return api.Errorf(api.Conflict, "The backup repository already exists as %q", r.Name).
				WithHint("to change its URL or credentials: incus backup repo connect %s --env-file FILE", r.Name)
		}
	}
	if backupRepositoryTable.isFull(v.counts) {
		return api.Errorf(api.TooMany, "There are %d backup repositories, which is the limit", MaxBackupRepositories).
			WithHint("remove one that is not needed: incus backup repo remove NAME")
	}
	return checkEntityConfig(b.Description, b.Config)
}

func applyBackupRepositoryCreate(tx *transaction, b *BackupRepositoryCreate) (any, error) {
	if err := tx.view().CheckNewBackupRepository(b); err != nil {
		return nil, err
	}
	if c := clusterOf(tx.Txn); c.BackupOrigin == "" {
		c.BackupOrigin = c.ID
		clusterTable.put(tx, &c)
	}
	r := &BackupRepository{ID: b.ID, Name: b.Name, Description: b.Description, Config: b.Config, Connection: b.Connection}
	r.Maintenance.LastRun = tx.now
	if tx.has(FeatureDefaultBackups) {
		r.AddedAt = tx.now
		if len(tx.view().BackupRepositories()) == 0 {
			r.DefaultSince = tx.now
		}
	}
	backupRepositoryTable.put(tx, r)
	tx.followRepositories()
	tx.emit("backup-repository-created", r.URL(), nil)
	return nil, nil
}

// BackupRepositoryUpdate is the body of "backup-repository.update". It changes the parts that are set.
type BackupRepositoryUpdate struct {
	BackupRepositoryRef
	// Settings is rejected with PreconditionFail unless Expect is the current BackupRepository.Hash.
	Settings *api.BackupRepositoryPut `json:"settings,omitempty"`
	Expect   string                   `json:"expect,omitempty"`
	// Connection outdates the recovery kit, unless ConfirmKit is set too.
	Connection *api.BackupConnection `json:"connection,omitempty"`
	ConfirmKit bool                  `json:"confirm_kit,omitempty"`
	// ExpectConnection, if set, rejects the command with PreconditionFail unless it is the current ConnectionHash.
	ExpectConnection string `json:"expect_connection,omitempty"`
	Paused           *bool  `json:"paused,omitempty"`
	// Superseded is the reason of a pause; see BackupRepository.
	Superseded bool `json:"superseded,omitempty"`
}

func (b *BackupRepositoryUpdate) requires() Feature {
	return requiredIf(b.ExpectConnection != "", FeatureDefaultBackups)
}

// A BackupRepositoryRef identifies a repository, so that a command does not affect a later one of the same name.
type BackupRepositoryRef struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

// Ref returns the reference to r.
func (r *BackupRepository) Ref() BackupRepositoryRef { return BackupRepositoryRef{r.Name, r.ID} }

// editBackupRepository returns a copy of a repository's row, whose maps must not be changed.
func (tx *readTx) editBackupRepository(ref BackupRepositoryRef) (*BackupRepository, error) {
	r, err := tx.view().BackupRepository(ref.Name)
	if err != nil {
		return nil, err
	}
	if r.ID != ref.ID {
		return nil, api.Errorf(api.Conflict, "The backup repository %q has been replaced by another one", ref.Name).WithHint("try again")
	}
	return new(*r), nil
}

func applyBackupRepositoryUpdate(tx *transaction, b *BackupRepositoryUpdate) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil {
		return nil, err
	}
	if b.ExpectConnection != "" && b.ExpectConnection != r.ConnectionHash() {
		return nil, refuse(api.PreconditionFail)
	}
	if b.Settings != nil {
		if !r.hasHash(b.Expect) {
			return nil, refuse(api.PreconditionFail)
		}
		if err := checkEntityConfig(b.Settings.Description, b.Settings.Config); err != nil {
			return nil, err
		}
		r.Description, r.Config = b.Settings.Description, b.Settings.Config
	}
	if b.Connection != nil {
		r.Connection = *b.Connection
		r.KitConfirmed = false
	}
	if b.ConfirmKit {
		r.KitConfirmed = true
	}
	if b.Paused != nil && *b.Paused != r.Paused {
		r.Paused = *b.Paused
		r.RestoredFrom = time.Time{}
		r.Superseded = b.Superseded
	}
	backupRepositoryTable.put(tx, r)
	if b.Settings != nil && r.IsDefault() {
		tx.followRepositories()
	}
	tx.emit("backup-repository-updated", r.URL(), nil)
	return nil, nil
}

func applyBackupRepositoryDelete(tx *transaction, b *BackupRepositoryRef) (any, error) {
	r, err := tx.editBackupRepository(*b)
	if err != nil {
		return nil, err
	}
	if r.IsDefault() && len(tx.view().BackupRepositories()) > 1 {
		return nil, api.Errorf(api.InUse, "The backup repository %q is the default", r.Name).
			WithHint("first make another one the default: incus backup repo default NAME")
	}
	statuses := tx.view().BackupStatuses()
	namesIt := func(s *BackupStatus) bool {
		p, _ := subjectByID(tx.Txn, s.Subject)
		return s.Repository == r.Name && (!r.IsDefault() || p.Config[api.BackupsRepository] == r.Name)
	}
	if n := slices.IndexFunc(statuses, namesIt); n >= 0 {
		user, _ := subjectByID(tx.Txn, statuses[n].Subject)
		return nil, api.Errorf(api.InUse, "The backup repository %q is used by the %s in project %q", r.Name, user, user.Project).
			WithHint("unset %s there or in its profile; incus backup status --all-projects lists all users", api.BackupsRepository)
	}
	for _, status := range statuses {
		if _, ok := status.Others[r.Name]; ok {
			tx.storeBackupStatus(status.with(r.Name, BackupOutcome{}))
		}
	}
	backupRepositoryTable.drop(tx, r)
	tx.dropBackupInventory(r)
	tx.followRepositories()
	tx.emit("backup-repository-deleted", r.URL(), nil)
	return nil, nil
}

// pauseBackupRepositories is part of a cluster restore from a backup of that time. The restored cluster may be a drill beside the
// living one, whose history it must neither extend nor prune.
func (tx *transaction) pauseBackupRepositories(backupTime time.Time) {
	for _, old := range tx.view().BackupRepositories() {
		r := *old
		r.Paused, r.RestoredFrom = true, backupTime
		r.Superseded = false
		r.Window = BackupWindow{}
		backupRepositoryTable.put(tx, &r)
	}
}
