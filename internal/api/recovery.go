package api

import (
	"context"
	"io"
	"net/http"
	"time"

	"incusd/api"
)

// Recovery shows, backs up and restores this member's copy of the replicated state.
type Recovery interface {
	// Database describes this member's copy, without asking other members.
	Database() (api.ClusterDatabase, error)
	// RemoveRaftNode blocks until the Raft server at address, which has no member's row, is gone. It fails with
	// api.NotFound if there is none.
	RemoveRaftNode(ctx context.Context, address string) error
	// Data lists the instances and volumes of a member, or the resources on this host if name is empty.
	Data(ctx context.Context, name string) (api.MemberData, error)
	// Backup writes the whole replicated state, as of one index.
	Backup(ctx context.Context, w io.Writer) error
	// Restore makes a backup the state of this server, which must be a standalone one without anything of its own.
	// name and address may be empty where the backup and the server's configuration leave only one choice. pools has
	// definitions of the form NAME=DRIVER[,KEY=VALUE...].
	Restore(ctx context.Context, r io.Reader, name, address string, pools []string) (api.ClusterRestored, error)
}

// transferTime limits how long it may take to read or write a backup.
const transferTime = 10 * time.Minute

// databaseGet shows this member's copy: GET /internal/cluster/database.
func (s *Server) databaseGet(*call) (reply, error) {
	db, err := s.cfg.Recovery.Database()
	return reply{metadata: db}, err
}

// raftNodeDelete removes a Raft server without a member: DELETE /internal/cluster/raft-node/{address}.
func (s *Server) raftNodeDelete(c *call) (reply, error) {
	return empty, s.cfg.Recovery.RemoveRaftNode(c.Context(), c.name("address"))
}

// backupGet sends the replicated state: GET /internal/cluster/backup. If it is truncated, the status was sent already;
// but then the checksum at the end is missing.
func (s *Server) backupGet(c *call) (reply, error) {
	if _, err := s.cfg.Store.Read(c.Context()); err != nil { // after the answer has begun, an error cannot be reported
		return reply{}, err
	}
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		ctx, cancel := context.WithTimeout(r.Context(), transferTime)
		defer cancel()
		if err := s.cfg.Recovery.Backup(ctx, w); err != nil {
			s.cfg.Log.Error("backup was interrupted", "err", err)
			c.caller.record.End(reasonOf(err))
			panic(http.ErrAbortHandler)
		}
	}}, nil
}

// restorePut makes the backup in its body the state of this server: PUT
// /internal/cluster/restore?name=&address=&pool=.
func (s *Server) restorePut(c *call) (reply, error) {
	restored, err := s.cfg.Recovery.Restore(c.Context(), c.Body, c.param("name"), c.param("address"), c.query["pool"])
	return reply{metadata: restored}, err
}

// dataGet lists the data that a removal or a reset would discard: GET /internal/cluster/data.
func (s *Server) dataGet(c *call) (reply, error) {
	data, err := s.cfg.Recovery.Data(c.Context(), c.URL.Query().Get("member"))
	return reply{metadata: data}, err
}
