package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// RecoveryKit returns the text of a backup repository's current recovery kit, which has its secrets.
func (c *Client) RecoveryKit(ctx context.Context, repository string) ([]byte, error) {
	return c.text(ctx, c.path(nil, repositories, repository, "kit"))
}

// ConfirmRecoveryKit records that a kit is stored outside the cluster. It fails if that is not the repository's current kit.
func (c *Client) ConfirmRecoveryKit(ctx context.Context, repository string, kit []byte) error {
	return c.send(ctx, http.MethodPost, api.RecoveryKitPost{Kit: string(kit)}, "", repositories, repository, "kit")
}
