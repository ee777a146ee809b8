package exports

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/controller"
)

// A stored backup is a record in the Store's directory, and an archive beside it or in a custom volume. The record is named
// ID.pending while the archive is being written or deleted, and ID.json in between. The archive of a pending record that no
// request is writing gets deleted.
const (
	completeSuffix = ".json"
	pendingSuffix  = ".pending"
)

// maxStored bounds the backups of one instance or volume.
const maxStored = 1000

// A Stored is the record of a stored backup.
type Stored struct {
	api.Backup
	ID string `json:"id"`
	// Parent is the ID of the instance or volume.
	Parent           string `json:"parent"`
	WithoutSnapshots bool   `json:"without_snapshots,omitempty"`
	// Volume is the ID of the custom volume that has the archive; "" for the Store's directory.
	Volume string `json:"volume,omitempty"`
}

// StoreConfig has the dependencies of a Store.
type StoreConfig struct {
	// Dir is on the database's disk. It is created with the first backup.
	Dir     string
	Volumes BackupVolumes
	Now     func() time.Time
	// ClockAgrees reports whether the other members confirm Now. A wrong clock would otherwise expire all backups.
	ClockAgrees func(context.Context) bool
	Log         *slog.Logger
}

// BackupVolumes finds the custom volumes that hold archives.
type BackupVolumes interface {
	// Current returns the ID of the volume for new backups, or "" if none is configured.
	Current() (string, error)
	// Mount returns the directory of a volume. It fails with api.NotFound if the volume has been deleted.
	Mount(ctx context.Context, id string) (string, error)
	// Guard returns the guard for writing to a volume that Mount has found.
	Guard(ctx context.Context, id string) (*reserve.Guard, error)
}

// A Store has the stored backups of this member. They are not replicated, since their archives are not.
type Store struct {
	cfg StoreConfig
	// wake tells Run of a new expiry date.
	wake controller.Signal
	// space shares the free space of Dir among concurrent backups.
	space *reserve.Keeper

	mu sync.Mutex
	// complete and writing are by parent and name, and garbage by ID.
	complete, writing map[string]map[string]Stored
	garbage           map[string]Stored
}

// OpenStore reads the records. It logs and skips those that it cannot read.
func OpenStore(cfg StoreConfig) *Store {
	s := &Store{
		cfg: cfg, wake: controller.NewSignal(), space: &reserve.Keeper{Database: cfg.Dir},
		complete: map[string]map[string]Stored{}, writing: map[string]map[string]Stored{}, garbage: map[string]Stored{},
	}
	files, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Error("cannot list the stored backups", "err", err)
	}
	for _, file := range files {
		suffix := filepath.Ext(file.Name())
		if suffix != completeSuffix && suffix != pendingSuffix {
			continue
		}
		var b Stored
		err := durable.ReadJSON(filepath.Join(cfg.Dir, file.Name()), &b)
		switch {
		case err != nil || b.ID+suffix != file.Name():
			cfg.Log.Error("cannot read the record of a stored backup", "file", file.Name(), "err", err)
		case suffix == pendingSuffix:
			s.garbage[b.ID] = b
		default:
			put(s.complete, b)
		}
	}
	return s
}

func put(all map[string]map[string]Stored, b Stored) {
	if all[b.Parent] == nil {
		all[b.Parent] = map[string]Stored{}
	}
	all[b.Parent][b.Name] = b
}

func drop(all map[string]map[string]Stored, b Stored) {
	delete(all[b.Parent], b.Name)
	if len(all[b.Parent]) == 0 {
		delete(all, b.Parent)
	}
}

func (s *Store) record(b Stored, suffix string) string { return filepath.Join(s.cfg.Dir, b.ID+suffix) }

func (s *Store) writeRecord(b Stored, suffix string) error {
	return durable.WriteJSON(s.record(b, suffix), b)
}

// List returns the backups of a parent, oldest first.
func (s *Store) List(parent string) []Stored {
	s.mu.Lock()
	defer s.mu.Unlock()
	return sorted(s.complete[parent])
}

// Has reports whether a parent has a backup, or one is being written.
func (s *Store) Has(parent string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.complete[parent])+len(s.writing[parent]) > 0
}

// All returns the result of List for every parent that has backups.
func (s *Store) All() map[string][]Stored {
	s.mu.Lock()
	defer s.mu.Unlock()
	return collect.MapValues(s.complete, sorted)
}

func sorted(backups map[string]Stored) []Stored {
	return slices.SortedFunc(maps.Values(backups), func(a, b Stored) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), strings.Compare(a.Name, b.Name))
	})
}

// Get returns a backup.
func (s *Store) Get(parent, name string) (Stored, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.complete[parent][name]
	return b, ok
}

func errNotFound() error { return api.Errorf(api.NotFound, "Backup not found") }

// checkName refuses an invalid or taken name. The caller holds mu.
func (s *Store) checkName(parent, name string) error {
	if strings.Contains(name, "/") {
		return api.Errorf(api.NameInvalid, "Backup names may not contain slashes")
	}
	if err := api.ValidateName(name); err != nil {
		return api.Errorf(api.NameInvalid, "Invalid backup name: %v", err)
	}
	if s.complete[parent][name].ID != "" || s.writing[parent][name].ID != "" {
		return api.Errorf(api.Conflict, "Backup %q already exists", name).WithHint("choose another name, or rename that backup first")
	}
	return nil
}

// reserve gives a new backup its ID, time and place, and a name if it has none. abandon or commit must follow.
func (s *Store) reserve(b Stored) (_ Stored, err error) {
	if b.Volume, err = s.cfg.Volumes.Current(); err != nil {
		return b, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.complete[b.Parent])), maps.Keys(s.writing[b.Parent]))
	if len(names) >= maxStored {
		return b, api.Errorf(api.TooMany, "There are %d backups, which is the limit", maxStored).WithHint("delete old ones, and give new ones an expiry date")
	}
	var next uint64
	for _, name := range names {
		if n, err := strconv.ParseUint(strings.TrimPrefix(name, "backup"), 10, 32); err == nil && strings.HasPrefix(name, "backup") {
			next = max(next, n+1)
		}
	}
	b.ID, b.CreatedAt, b.Name = uuid.NewString(), s.cfg.Now().UTC(), cmp.Or(b.Name, "backup"+strconv.FormatUint(next, 10))
	if err := s.checkName(b.Parent, b.Name); err != nil {
		return b, err
	}
	put(s.writing, b)
	return b, nil
}

// commit completes a backup whose archive is on disk.
func (s *Store) commit(b Stored) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := durable.Rename(s.record(b, pendingSuffix), s.record(b, completeSuffix)); err != nil {
		return err
	}
	drop(s.writing, b)
	put(s.complete, b)
	s.wake.Notify()
	return nil
}

// abandon deletes an incomplete backup.
func (s *Store) abandon(ctx context.Context, b Stored) {
	s.mu.Lock()
	drop(s.writing, b)
	s.garbage[b.ID] = b
	s.mu.Unlock()
	s.collect(ctx, b)
}

// Rename renames a backup. It fails with api.Conflict if the name is taken.
func (s *Store) Rename(b Stored, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.complete[b.Parent][b.Name].ID != b.ID {
		return errNotFound()
	}
	renamed := b
	renamed.Name = name
	if err := s.checkName(b.Parent, name); err != nil {
		return err
	}
	if err := s.writeRecord(renamed, completeSuffix); err != nil {
		return err
	}
	drop(s.complete, b)
	put(s.complete, renamed)
	return nil
}

// Delete deletes a backup. If its volume is unavailable, Run deletes the archive later. A download in progress continues.
func (s *Store) Delete(ctx context.Context, b Stored) error {
	s.mu.Lock()
	err := errNotFound()
	if s.complete[b.Parent][b.Name].ID == b.ID {
		if err = durable.Rename(s.record(b, completeSuffix), s.record(b, pendingSuffix)); err == nil || durable.IsFull(err) || errors.Is(err, fs.ErrNotExist) {
			drop(s.complete, b) // on a full disk, only deleting the archive helps
			s.garbage[b.ID], err = b, nil
		}
	}
	s.mu.Unlock()
	if err == nil {
		s.collect(ctx, b)
	}
	return err
}

// Purge deletes the backups of a parent that is being deleted.
func (s *Store) Purge(ctx context.Context, parent string) error {
	for _, b := range s.List(parent) {
		if err := s.Delete(ctx, b); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	return nil
}

// sweepInterval is how often Run looks for expired backups and retries deletions.
const sweepInterval = time.Minute

// Run deletes expired backups and the remains of interrupted ones until ctx ends. It calls expired after each of the former.
func (s *Store) Run(ctx context.Context, expired func(Stored)) {
	loop := controller.Loop{Wake: s.wake, Interval: sweepInterval}
	loop.Run(ctx, controller.Env{Log: s.cfg.Log}, func(ctx context.Context, pass *controller.Pass) error {
		s.mu.Lock()
		garbage := slices.Collect(maps.Values(s.garbage))
		s.mu.Unlock()
		for _, b := range garbage {
			s.collect(ctx, b)
		}
		s.deleteExpired(ctx, pass, expired)
		return nil
	})
}

// deleteExpired deletes the backups that have expired, and repeats the loop when the next one expires.
func (s *Store) deleteExpired(ctx context.Context, pass *controller.Pass, expired func(Stored)) {
	clockAgrees := sync.OnceValue(func() bool { return s.cfg.ClockAgrees(ctx) })
	for _, b := range slices.Concat(slices.Collect(maps.Values(s.All()))...) {
		switch left := b.ExpiresAt.Sub(s.cfg.Now()); {
		case b.ExpiresAt.IsZero():
		case left > 0:
			pass.RepeatIn(min(left, sweepInterval))
		case clockAgrees():
			if err := s.Delete(ctx, b); err == nil {
				expired(b)
			} else if !errors.Is(err, api.NotFound) {
				s.cfg.Log.Warn("cannot delete an expired backup; retrying", "backup", b.Name, "parent", b.Parent, "err", err)
			}
		}
	}
}
