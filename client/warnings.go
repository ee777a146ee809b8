package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// Warnings lists all warnings, also acknowledged and resolved ones.
func (c *Client) Warnings(ctx context.Context) ([]api.Warning, error) {
	return list[api.Warning](ctx, c, nil, "warnings")
}

// Warning reads one warning.
func (c *Client) Warning(ctx context.Context, uuid string) (*api.Warning, error) {
	return fetch[api.Warning](ctx, c, c.path(nil, "warnings", uuid))
}

// UpdateWarning sets the status of a warning.
func (c *Client) UpdateWarning(ctx context.Context, uuid string, put api.WarningPut) error {
	return c.send(ctx, http.MethodPut, put, "", "warnings", uuid)
}

// DeleteWarning deletes a warning.
func (c *Client) DeleteWarning(ctx context.Context, uuid string) error {
	return c.send(ctx, http.MethodDelete, nil, "", "warnings", uuid)
}

// TestWebhook makes the server, or the target member, send a test message to the logging target with that name. A receiver that
// refuses the message, or does not answer, is no error.
func (c *Client) TestWebhook(ctx context.Context, name string) (*api.WebhookTest, error) {
	return decoded[api.WebhookTest](c.Query(ctx, http.MethodPost, c.path(nil, "webhooks", name, "test"), nil, ""))
}
