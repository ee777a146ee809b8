package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/api"
	"incusd/internal/cluster/recovery"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
)

// Paths is the layout of a server's files.
type Paths struct {
	// Dir is the state directory.
	Dir string
	// Socket is the unix socket of the REST API.
	Socket string
}

// DefaultPaths returns the paths that INCUS_DIR and INCUS_SOCKET set, or the default ones.
func DefaultPaths() Paths {
	dir := cmp.Or(os.Getenv("INCUS_DIR"), "/var/lib/incus")
	socket := cmp.Or(os.Getenv("INCUS_SOCKET"), filepath.Join(dir, "unix.socket"))
	return Paths{Dir: dir, Socket: socket}
}

func (p Paths) database() string   { return filepath.Join(p.Dir, "database") }
func (p Paths) localStore() string { return filepath.Join(p.database(), "local.db") }
func (p Paths) databases() string  { return filepath.Join(p.database(), "global") }

func (p Paths) names() string      { return filepath.Join(p.Dir, "names.json") }
func (p Paths) images() string     { return filepath.Join(p.Dir, "images") }
func (p Paths) backups() string    { return filepath.Join(p.Dir, "backups") }
func (p Paths) restic() string     { return filepath.Join(p.Dir, "restic") }
func (p Paths) history() string    { return filepath.Join(p.Dir, "history") }
func (p Paths) forwards() string   { return filepath.Join(p.Dir, "forwards.json") }
func (p Paths) reserve() string    { return filepath.Join(p.Dir, "reserve") }
func (p Paths) rollout() string    { return filepath.Join(p.Dir, "rollout") }
func (p Paths) hookRuns() string   { return filepath.Join(p.rollout(), "hooks") }
func (p Paths) guest() string      { return filepath.Join(p.Dir, "guest") }
func (p Paths) proxies() string    { return filepath.Join(p.Dir, "proxies") }
func (p Paths) containers() string { return filepath.Join(p.Dir, "containers") }

// Failover returns the directory of the failover guard.
func (p Paths) Failover() string { return filepath.Join(p.Dir, "failover") }

// Offline returns the locations of a server's stores, for work on them while its daemon is stopped.
func (p Paths) Offline() recovery.Files {
	return recovery.Files{Dir: p.Dir, Database: p.database(), LocalStore: p.localStore(), Databases: p.databases()}
}

// CheckOurs fails with api.BadRequest if the state directory belongs to another product. It changes nothing.
func (p Paths) CheckOurs() error { return localstore.CheckOurs(p.Dir) }

// prepare creates the directories. All users may enter the state directory, because the socket in it has its own
// permissions. Only the daemon may read the stores.
func (p Paths) prepare() error {
	if err := p.CheckOurs(); err != nil {
		return err
	}
	if err := mkdirAll(p.Dir, 0o711); err != nil {
		return err
	}
	return mkdirAll(p.databases(), 0o700)
}

// mkdirAll is os.MkdirAll with errors that name the cause and a remedy.
func mkdirAll(path string, mode os.FileMode) error {
	err := os.MkdirAll(path, mode)
	if err == nil {
		return nil
	}
	if link, target := danglingLink(path); link != "" {
		return api.Errorf(api.NotFound, "state directory: %s is a symbolic link to %s, which does not exist", link, target).
			WithHint("check that the disk is mounted; otherwise create that directory, or remove the link")
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return api.Errorf(api.NotPermitted, "state directory: %v", err).WithHint("run incusd as root, or set INCUS_DIR to a directory that this user can write")
	case raftstore.IsDiskFull(err):
		return api.Errorf(api.DiskFull, "state directory: %v", err)
	}
	return fmt.Errorf("state directory: %w", err)
}

// danglingLink returns a symbolic link in path whose target does not exist; "" if there is none.
func danglingLink(path string) (link, target string) {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		to, err := os.Readlink(path)
		if err != nil {
			continue
		}
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return path, to
		}
	}
	return "", ""
}

// checkLocalStore refuses to start if there are databases, but the local store that says which one is in use is missing.
// Otherwise a server that was a member would start as a new one.
func (p Paths) checkLocalStore() error {
	if _, err := os.Stat(p.localStore()); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	entries, err := os.ReadDir(p.databases())
	if err != nil || len(entries) == 0 {
		return err
	}
	return api.Errorf(api.StoreDamaged, "%s is missing, but %s holds a database", p.localStore(), p.databases())
}
