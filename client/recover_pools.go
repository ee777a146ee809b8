package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// ScanPools lists the instances and custom volumes in the server's pools that its database does not know. Only ctx limits
// the wait.
func (c *Client) ScanPools(ctx context.Context, post api.RecoverPost) (*api.RecoverResult, error) {
	return c.recoverPools(ctx, "/internal/recover/validate", post)
}

// RecoverPools recovers what ScanPools lists. It may have recovered a part if it fails, and can be repeated.
func (c *Client) RecoverPools(ctx context.Context, post api.RecoverPost) (*api.RecoverResult, error) {
	return c.recoverPools(ctx, "/internal/recover/import", post)
}

func (c *Client) recoverPools(ctx context.Context, path string, post api.RecoverPost) (*api.RecoverResult, error) {
	reply, err := c.query(ctx, 0, http.MethodPost, path, post, "")
	if err != nil {
		return nil, err
	}
	var result api.RecoverResult
	return &result, reply.Decode(&result)
}

// DiscardUnknown deletes a volume or kills a container that ScanPools has listed with this reference.
func (c *Client) DiscardUnknown(ctx context.Context, reference string) error {
	_, err := c.query(ctx, 0, http.MethodPost, "/internal/recover/discard", api.RecoverDiscardPost{Name: reference}, "")
	return err
}
