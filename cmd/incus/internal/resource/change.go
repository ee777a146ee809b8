package resource

import (
	"context"

	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// Change reads a resource, applies change to its writable fields, and writes them back. It retries on conflict.
func (r *Type[O, P]) Change(ctx context.Context, c *client.Client, name string, change func(*P) error) error {
	return cli.RetryOnConflict(func() error {
		object, etag, err := r.Get(c, ctx, name)
		if err != nil {
			return err
		}
		if err := change(r.Writable(object)); err != nil {
			return err
		}
		return r.Put(c, ctx, name, *r.Writable(object), etag)
	})
}
