// Package restictest has a fake of restic.Client.
package restictest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/host/restic"
)

// A Fake has the methods of restic.Client, and keeps its repositories in memory. All members of a test share one Fake, as they
// would share a server. The zero value is ready for use. It starts no goroutine, so it works in a synctest bubble.
type Fake struct {
	mu           sync.Mutex
	repositories map[string]*repository // by URL without credentials
	hook         Hook
	serial       int
}

// A Hook runs at the start of each call, with the method's name. It may block. Its error becomes that of the call.
type Hook func(ctx context.Context, method string, r restic.Repository) error

type repository struct {
	id, password string
	damaged      bool
	// unreadable says that the file of a snapshot is damaged.
	unreadable bool
	snapshots  []snapshot // oldest first
}

type snapshot struct {
	restic.Snapshot
	tree   tree
	parent string
}

// SetHook replaces the hook. nil removes it.
func (f *Fake) SetHook(hook Hook) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hook = hook
}

// SetDamaged decides whether Check finds damage in an existing repository.
func (f *Fake) SetDamaged(url string, damaged bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.repositories[restic.RedactURL(url)].damaged = damaged
}

// DamageSnapshot makes the file of a snapshot unreadable, so that Snapshots returns the others together with restic.ErrDamaged.
func (f *Fake) DamageSnapshot(url, id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	repo := f.repositories[restic.RedactURL(url)]
	repo.forget([]string{id})
	repo.damaged, repo.unreadable = true, true
}

// Truncate does what "restic repair snapshots --forget" does to a snapshot that has lost the data of a file. It returns the new ID.
func (f *Fake) Truncate(url, id, name string) string {
	return f.derive(url, id, func(s *snapshot) {
		e := s.tree[name]
		e.content = nil
		s.tree = maps.Clone(s.tree)
		s.tree.add(name, e)
	})
}

// Redate does what "restic rewrite --forget --new-time" does. It returns the new ID.
func (f *Fake) Redate(url, id string, to time.Time) string {
	return f.derive(url, id, func(s *snapshot) { s.Time = to })
}

// derive replaces a snapshot by a changed one with another ID.
func (f *Fake) derive(url, id string, change func(*snapshot)) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	repo := f.repositories[restic.RedactURL(url)]
	s := &repo.snapshots[slices.IndexFunc(repo.snapshots, func(s snapshot) bool { return s.ID == id })]
	derived := f.newID()
	s.ID, s.Original = derived, id
	change(s)
	repo.sort()
	return derived
}

func (repo *repository) sort() {
	slices.SortStableFunc(repo.snapshots, func(a, b snapshot) int { return a.Time.Compare(b.Time) })
}

// Parent returns the Backup.Parent with which an existing snapshot was taken.
func (f *Fake) Parent(url, id string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := f.repositories[restic.RedactURL(url)].snapshots
	return all[slices.IndexFunc(all, func(s snapshot) bool { return s.ID == id })].parent
}

// Remove deletes a repository, as if its disk were no longer mounted.
func (f *Fake) Remove(url string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.repositories, restic.RedactURL(url))
}

func (f *Fake) begin(ctx context.Context, method string, r restic.Repository) error {
	f.mu.Lock()
	hook := f.hook
	f.mu.Unlock()
	if hook != nil {
		if err := hook(ctx, method, r); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// with calls do with the opened repository, under the lock.
func (f *Fake) with(ctx context.Context, method string, r restic.Repository, do func(*repository) error) error {
	if err := restic.CheckRepository(r); err != nil {
		return err
	}
	if err := f.begin(ctx, method, r); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	url := restic.RedactURL(r.URL)
	repo := f.repositories[url]
	switch {
	case method == "Init" && repo != nil:
		return api.Errorf(api.Conflict, "There already is a repository at %s", url)
	case method == "Init":
		repo = &repository{id: f.newID(), password: r.Password}
		if f.repositories == nil {
			f.repositories = map[string]*repository{}
		}
		f.repositories[url] = repo
	case repo == nil:
		return api.Errorf(api.Unavailable, "There is no repository at %s", url).WithDetail(restic.ErrNoRepository)
	case repo.password != r.Password:
		return api.Errorf(api.BadRequest, "Wrong password for the repository %s", url).WithDetail(restic.ErrWrongPassword)
	}
	return do(repo)
}

func (f *Fake) newID() string {
	f.serial++
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, f.serial)))
}

// Version calls the hook with an empty Repository.
func (f *Fake) Version(ctx context.Context) (string, error) {
	if err := f.begin(ctx, "Version", restic.Repository{}); err != nil {
		return "", err
	}
	return "0.18.0", nil
}

// Open is restic.Client.Open.
func (f *Fake) Open(ctx context.Context, r restic.Repository) (string, error) {
	return f.id(ctx, "Open", r)
}

// Init is restic.Client.Init.
func (f *Fake) Init(ctx context.Context, r restic.Repository) (string, error) {
	return f.id(ctx, "Init", r)
}

func (f *Fake) id(ctx context.Context, method string, r restic.Repository) (id string, err error) {
	err = f.with(ctx, method, r, func(repo *repository) error {
		id = repo.id
		return nil
	})
	return id, err
}

// Backup is restic.Client.Backup. It keeps directories, files and symbolic links, with their modes, owners and times.
func (f *Fake) Backup(ctx context.Context, r restic.Repository, b restic.Backup) (restic.Snapshot, error) {
	s := snapshot{Snapshot: restic.Snapshot{Time: time.Now().UTC(), Host: b.Host, Tags: slices.Clone(b.Tags)}, parent: b.Parent}
	if err := b.Validate(); err != nil {
		return restic.Snapshot{}, err
	}
	var repo *repository
	err := f.with(ctx, "Backup", r, func(opened *repository) error {
		repo = opened
		return nil
	})
	if err == nil {
		s.tree, err = readTree(b)
	}
	if err != nil {
		return restic.Snapshot{}, err
	}
	for _, e := range s.tree {
		s.Bytes += e.Size
	}
	s.Added = s.Bytes
	if b.Progress != nil {
		b.Progress(s.Bytes, s.Bytes)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s.ID = f.newID()
	repo.snapshots = append(repo.snapshots, s)
	repo.sort()
	return s.Snapshot, nil
}

func (repo *repository) matching(filter restic.Filter) (found []restic.Snapshot) {
	hosts := filter.Hosts
	for _, s := range repo.snapshots {
		lacksTag := slices.ContainsFunc(filter.Tags, func(tag string) bool { return !slices.Contains(s.Tags, tag) })
		if !lacksTag && (len(hosts) == 0 || slices.Contains(hosts, s.Host)) {
			found = append(found, s.Snapshot)
		}
	}
	return found
}

// Snapshots is restic.Client.Snapshots.
func (f *Fake) Snapshots(ctx context.Context, r restic.Repository, filter restic.Filter) (found []restic.Snapshot, err error) {
	err = f.with(ctx, "Snapshots", r, func(repo *repository) error {
		found = repo.matching(filter)
		if repo.unreadable {
			return errDamaged(r)
		}
		return nil
	})
	return found, err
}

// find returns the tree of a snapshot that has the path name.
func (f *Fake) find(ctx context.Context, method string, r restic.Repository, id, name string) (t tree, err error) {
	err = f.with(ctx, method, r, func(repo *repository) error {
		i := slices.IndexFunc(repo.snapshots, func(s snapshot) bool { return s.ID == id })
		if i < 0 {
			return api.Errorf(api.NotFound, "The repository has no backup %s", id)
		}
		t = repo.snapshots[i].tree
		if _, ok := t[name]; !ok {
			return api.Errorf(api.NotFound, "The backup has no file %q", name)
		}
		return nil
	})
	return t, err
}

// Restore is restic.Client.Restore.
func (f *Fake) Restore(ctx context.Context, r restic.Repository, to restic.Restore) error {
	t, err := f.find(ctx, "Restore", r, to.ID, to.Path)
	if err != nil {
		return err
	}
	if t[to.Path].Type != "dir" {
		return api.Errorf(api.BadRequest, "%q isn't a directory", to.Path)
	}
	return t.write(ctx, to)
}

// List is restic.Client.List.
func (f *Fake) List(ctx context.Context, r restic.Repository, id, name string) (self restic.Node, children []restic.Node, err error) {
	name = path.Clean("./" + name)
	t, err := f.find(ctx, "List", r, id, name)
	if err != nil {
		return self, nil, err
	}
	for _, child := range slices.Sorted(maps.Keys(t)) {
		if child != "." && path.Dir(child) == name {
			children = append(children, t[child].Node)
		}
	}
	return t[name].Node, children, nil
}

// Dump is restic.Client.Dump.
func (f *Fake) Dump(ctx context.Context, r restic.Repository, id, name string, w io.Writer) error {
	t, err := f.find(ctx, "Dump", r, id, name)
	if err != nil {
		return err
	}
	if t[name].Type != "file" {
		return api.Errorf(api.BadRequest, "%q isn't a regular file", name)
	}
	_, err = w.Write(t[name].content)
	return err
}

// Forget is restic.Client.Forget.
func (f *Fake) Forget(ctx context.Context, r restic.Repository, ids []string) error {
	return f.with(ctx, "Forget", r, func(repo *repository) error {
		repo.forget(ids)
		return nil
	})
}

func (repo *repository) forget(ids []string) {
	repo.snapshots = slices.DeleteFunc(repo.snapshots, func(s snapshot) bool { return slices.Contains(ids, s.ID) })
}

// IsTruncated is restic.Client.IsTruncated. See Truncate.
func (f *Fake) IsTruncated(ctx context.Context, r restic.Repository, s restic.Snapshot) (bool, error) {
	t, err := f.find(ctx, "IsTruncated", r, s.ID, ".")
	var size int64
	for _, e := range t {
		size += e.Size
	}
	return err == nil && size < s.Bytes, err
}

// Prune is restic.Client.Prune.
func (f *Fake) Prune(ctx context.Context, r restic.Repository) error {
	return f.with(ctx, "Prune", r, func(*repository) error { return nil })
}

// Check is restic.Client.Check. See SetDamaged.
func (f *Fake) Check(ctx context.Context, r restic.Repository, _, _ int, _ restic.Progress) error {
	return f.with(ctx, "Check", r, func(repo *repository) error {
		if repo.damaged {
			return errDamaged(r)
		}
		return nil
	})
}

func errDamaged(r restic.Repository) error {
	return api.Errorf(api.SourceUnreadable, "The repository %s is damaged", restic.RedactURL(r.URL)).WithDetail(restic.ErrDamaged)
}
