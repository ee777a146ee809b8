package client

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"incusd/api"
)

// ClusterDatabase describes the daemon's copy of the replicated state. It works only over the unix socket.
func (c *Client) ClusterDatabase(ctx context.Context) (api.ClusterDatabase, error) {
	var db api.ClusterDatabase
	reply, err := c.Query(ctx, http.MethodGet, "/internal/cluster/database", nil, "")
	if err != nil {
		return db, err
	}
	return db, reply.Decode(&db)
}

// RemoveRaftNode removes a Raft server that has no member row.
func (c *Client) RemoveRaftNode(ctx context.Context, address string) error {
	_, err := c.Query(ctx, http.MethodDelete, "/internal/cluster/raft-node/"+url.PathEscape(address), nil, "")
	return err
}

// Backup writes the whole replicated state to w and returns its size. After an error, w does not have a complete
// backup. Backup blocks until everything is written or ctx ends.
func (c *Client) Backup(ctx context.Context, w io.Writer) (int64, error) {
	var size int64
	err := c.download(ctx, "/internal/cluster/backup", func(resp *http.Response) (err error) {
		to := &sink{w: w}
		size, err = io.Copy(to, resp.Body)
		if err != nil && to.err == nil {
			err = c.noAnswer(ctx, false, err)
		}
		return err
	})
	return size, err
}

// sink remembers an error of w, so that it can be told apart from an error of the connection.
type sink struct {
	w   io.Writer
	err error
}

func (s *sink) Write(p []byte) (n int, err error) {
	n, err = s.w.Write(p)
	s.err = err
	return n, err
}

// Restore makes a backup the state of the server. name and address may be empty.
func (c *Client) Restore(ctx context.Context, backup io.Reader, name, address string) (api.ClusterRestored, error) {
	return c.RestoreWithPools(ctx, backup, name, address, nil)
}

// RestoreWithPools is Restore with definitions of storage pools for this server, each NAME=DRIVER[,KEY=VALUE...] or NAME=defer.
func (c *Client) RestoreWithPools(ctx context.Context, backup io.Reader, name, address string, pools []string) (api.ClusterRestored, error) {
	var done api.ClusterRestored
	query := url.Values{"name": {name}, "address": {address}, "pool": pools}
	header := http.Header{"Content-Type": {"application/octet-stream"}}
	reply, err := c.upload(ctx, http.MethodPut, "/internal/cluster/restore?"+query.Encode(), header, backup)
	if err != nil {
		return done, err
	}
	return done, reply.Decode(&done)
}
