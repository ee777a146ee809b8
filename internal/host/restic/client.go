// Package restic runs the program restic, which keeps encrypted and deduplicated backups in a repository.
package restic

import (
	"context"
	"io"
	"log/slog"

	"incusd/api"
)

// Config configures a Client.
type Config struct {
	// Dir is the absolute path of a directory for the cache and temporary files. It is created when it is first needed.
	Dir string
	Log *slog.Logger
}

// A Client runs restic. It is safe for concurrent use.
type Client struct{ Config }

// New returns a Client. It does not access the host.
func New(c Config) *Client { return &Client{c} }

func (c *Client) Version(context.Context) (string, error)          { return "", api.NotImplemented }
func (c *Client) Open(context.Context, Repository) (string, error) { return "", api.NotImplemented }
func (c *Client) Init(context.Context, Repository) (string, error) { return "", api.NotImplemented }
func (c *Client) Backup(_ context.Context, _ Repository, b Backup) (Snapshot, error) {
	b.Progress.report(0, 0)
	return Snapshot{}, api.NotImplemented
}
func (c *Client) Snapshots(context.Context, Repository, Filter) ([]Snapshot, error) {
	return nil, api.NotImplemented
}
func (c *Client) Restore(context.Context, Repository, Restore) error { return api.NotImplemented }
func (c *Client) List(context.Context, Repository, string, string) (Node, []Node, error) {
	return Node{}, nil, api.NotImplemented
}
func (c *Client) Dump(context.Context, Repository, string, string, io.Writer) error {
	return api.NotImplemented
}
func (c *Client) Forget(context.Context, Repository, []string) error     { return api.NotImplemented }
func (c *Client) Retain(context.Context, Repository, Filter, Keep) error { return api.NotImplemented }
func (c *Client) Prune(context.Context, Repository) error                { return api.NotImplemented }
func (c *Client) Check(context.Context, Repository, int, int, Progress) error {
	return api.NotImplemented
}
