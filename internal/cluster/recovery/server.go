package recovery

import (
	"errors"
	"path/filepath"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Files says where the stores of a server are.
type Files struct {
	// Dir is the state directory, which has the server's key pair.
	Dir string
	// Database is the directory with the stores. LocalStore is a file in it, and Databases a directory.
	Database, LocalStore, Databases string
}

// A Server is a stopped server. While it is open, its daemon cannot start.
type Server struct {
	files Files
	local *localstore.Store
	// database is the record of the database in use, and copy its content.
	database localstore.Replica
	copy     *raftstore.Copy
}

// Open opens the stores of a stopped server. It fails with api.Conflict while the daemon runs, with api.NotFound if
// no daemon ever ran there, and as raftstore.ReadCopy does.
func Open(files Files) (*Server, error) {
	if err := exists(files.LocalStore); err != nil {
		return nil, err
	}
	local, err := localstore.Open(files.LocalStore)
	if errors.Is(err, api.Conflict) {
		return nil, Running()
	}
	if err != nil {
		return nil, err
	}
	s := &Server{files: files, local: local}
	if err := s.read(); err != nil {
		return nil, errors.Join(err, local.Close())
	}
	return s, nil
}

// Running returns the refusal of everything for which the daemon must be stopped.
func Running() error {
	return api.Errorf(api.Conflict, "The daemon is running, please stop it first.").
		WithHint("incus admin shutdown; under systemd, which would start it again: systemctl stop incus.socket incus.service")
}

func (s *Server) read() error {
	current, ok := s.local.Current()
	if !ok {
		return api.Errorf(api.NotFound, "%s names no database: the daemon has not been started yet", s.files.LocalStore)
	}
	var err error
	s.database = current
	s.copy, err = raftstore.ReadCopy(s.dir(current))
	return err
}

func (s *Server) dir(r localstore.Replica) string { return filepath.Join(s.files.Databases, r.Dir) }

// Close closes the stores.
func (s *Server) Close() error { return s.local.Close() }

// Database describes the server's copy.
func (s *Server) Database() api.ClusterDatabase {
	return Describe(s.copy.Tables.View(), s.copy.Extent.Last, s.local.Moved())
}

// Describe lists the members of view with their database roles. Raft's configuration says which members vote; the
// state says the rest. lastIndex is the index of the log's last entry. moved has addresses that were saved, but are
// not in the cluster's state yet.
func Describe(view *state.View, lastIndex uint64, moved map[string]localstore.Move) api.ClusterDatabase {
	db := api.ClusterDatabase{LastIndex: lastIndex, Members: []api.ClusterDatabaseMember{}}
	if !view.Cluster().Enabled {
		return db
	}
	for _, m := range view.Members() {
		row := api.ClusterDatabaseMember{ID: m.Number, Name: m.Name, Address: m.Address, Role: state.RoleSpare}
		if move, ok := moved[m.ID]; ok && move.From == m.Address {
			row.Address = move.To
		}
		switch {
		case view.IsVoter(m.ID):
			row.Role = state.RoleVoter
		case m.Role == state.RoleStandby:
			row.Role = state.RoleStandby
		}
		db.Members = append(db.Members, row)
	}
	return db
}
