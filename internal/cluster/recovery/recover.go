package recovery

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/failpoint"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Steps of a recovery, at which a failpoint can end it.
const (
	// PointBackedUp: the old database directory is copied.
	PointBackedUp = "recover-backed-up"
	// PointBuilt: the recovered database is on the disk, but the old one is still in use.
	PointBuilt = "recover-built"
	// PointDone: the recovered database is in use.
	PointDone = "recover-done"
)

// copyPrefix begins the name of each copy of the database directory. partialSuffix ends the name of a copy that is not
// complete.
const copyPrefix, partialSuffix = "database.before-recovery-", ".part"

// backUp copies the database directory, and returns the path of the copy. The copy has the local store and the database
// as they were, so that the administrator can roll back. backUp also deletes incomplete copies of earlier attempts.
func (s *Server) backUp(now time.Time) (to string, err error) {
	incomplete, err := filepath.Glob(filepath.Join(s.files.Dir, copyPrefix+"*"+partialSuffix))
	if err != nil {
		return "", err
	}
	for _, dir := range incomplete {
		if err := os.RemoveAll(dir); err != nil {
			return "", err
		}
	}
	first := filepath.Join(s.files.Dir, copyPrefix+now.UTC().Format("20060102T150405Z"))
	to = first
	for n := 2; ; n++ {
		if _, err := os.Lstat(to); err != nil {
			break
		}
		to = fmt.Sprintf("%s-%d", first, n)
	}
	part := to + partialSuffix
	if err := copyTree(s.files.Database, part); err != nil {
		return "", errors.Join(fmt.Errorf("back up the database directory: %w", err), os.RemoveAll(part))
	}
	if err := durable.Rename(part, to); err != nil {
		return "", err
	}
	return to, nil
}

// copyTree copies files and directories so that only their owner can read them, and waits until they are on the disk.
func copyTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		switch {
		case d.IsDir():
			return os.Mkdir(filepath.Join(to, rel), 0o700)
		case d.Type().IsRegular():
			return copyFile(path, filepath.Join(to, rel))
		}
		return nil
	})
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}

// A Recovered is the result of a recovery.
type Recovered struct {
	*state.Recovery
	// Backup is the path of the copy of the database directory, as it was before.
	Backup string
}

// Recover makes this server the only voter of its cluster, in a new incarnation, with everything that its copy holds.
// fail, if not nil, is called at each step, and may end the recovery there.
//
// If Recover is interrupted anywhere, either the old database stays in use, and Recover can be run again, or the recovered
// one is in use. If it fails and the old database stays in use, it leaves no new files on the disk.
func (s *Server) Recover(now time.Time, fail failpoint.Func) (Recovered, error) {
	done, err := s.recover(now, fail)
	if errors.Is(err, api.DiskFull) || raftstore.IsDiskFull(err) {
		err = api.Errorf(api.DiskFull, "%v", err).
			WithHint("free space in %s for two more copies of the directory %s, and run the command again", s.files.Dir, filepath.Base(s.files.Database))
	}
	return done, err
}

func (s *Server) recover(now time.Time, fail failpoint.Func) (done Recovered, err error) {
	view, err := s.recovered(now)
	if err != nil {
		return done, err
	}
	done.Recovery, _ = view.Recovery()
	next := localstore.Replica{
		ID: s.database.ID, ClusterID: s.database.ClusterID, Incarnation: done.Incarnation,
		Dir: fmt.Sprintf("%s.%d", s.database.ID, done.Incarnation),
	}
	if done.Backup, err = s.backUp(now); err != nil {
		return done, err
	}
	if err := fail.At(PointBackedUp); err != nil {
		return done, err
	}
	if err := raftstore.Build(s.dir(next), view, s.copy.Term); err != nil {
		return done, errors.Join(err, os.RemoveAll(s.dir(next)), os.RemoveAll(done.Backup))
	}
	if err := fail.At(PointBuilt); err != nil {
		return done, err
	}
	if err := s.local.SwitchReplica(localstore.Switch{Replica: next}); err != nil {
		return done, err // the switch may be on the disk nevertheless
	}
	return done, fail.At(PointDone)
}

// recovered returns the state after the recovery. The recovery is applied as an entry after the last one of the
// copy.
func (s *Server) recovered(now time.Time) (*state.View, error) {
	tables := s.copy.Tables
	body := state.ClusterRecover{
		ID: uuid.NewString(), MemberID: s.database.ID, Incarnation: tables.View().Cluster().Incarnation + 1,
		Copy: s.copy.Extent, Voters: []string{},
	}
	if n := len(body.Copy.Terms) - state.MaxTermStarts; n > 0 {
		body.Copy.Terms = body.Copy.Terms[n:]
	}
	for _, srv := range s.copy.Servers {
		if srv.Voter && srv.ID != s.database.ID {
			body.Voters = append(body.Voters, srv.ID)
		}
	}
	if err := apply(tables, s.copy.Extent.Last+1, s.copy.Term, now, state.KindClusterRecover, body); err != nil {
		return nil, err
	}
	tables.SetServers([]state.Server{{ID: s.database.ID, Voter: true}})
	return tables.View(), nil
}

// apply applies one command to tables that belong to no running cluster.
func apply(tables *state.Store, index, term uint64, now time.Time, kind string, body any) error {
	cmd, err := state.NewCommand(kind, uuid.NewString(), now, nil, body)
	if err != nil {
		return err
	}
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return err
	}
	results, _, err := tables.Apply(index, max(term, 1), entry)
	if err != nil {
		return err
	}
	if refusal := results[0].Err; refusal != nil {
		return refusal
	}
	return nil
}

func exists(path string) error {
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "%s does not exist: no daemon was ever started with this INCUS_DIR", path).
			WithHint("set INCUS_DIR to the state directory of the server")
	}
	if errors.Is(err, fs.ErrPermission) {
		return api.Errorf(api.NotAuthorized, "Permission denied: cannot read %s", path).
			WithHint("run the command as root, or as the user of the daemon")
	}
	return err
}
