package client

import (
	"context"
	"net/http"

	"incusd/api"
)

// NetworkForwards lists a network's forwards on all members.
func (c *Client) NetworkForwards(ctx context.Context, network string) ([]api.NetworkForward, error) {
	return list[api.NetworkForward](ctx, c, nil, "networks", network, "forwards")
}

// NetworkForward returns the forward with a listen address, and the ETag for UpdateNetworkForward.
func (c *Client) NetworkForward(ctx context.Context, network, address string) (*api.NetworkForward, string, error) {
	return one[api.NetworkForward](ctx, c, "networks", network, "forwards", address)
}

// CreateNetworkForward creates a forward. It belongs to the client's target. Without one, it is cluster-wide on an
// overlay, and belongs to the member that handles the request on other bridges.
func (c *Client) CreateNetworkForward(ctx context.Context, network string, post api.NetworkForwardsPost) error {
	return c.send(ctx, http.MethodPost, post, "", "networks", network, "forwards")
}

// UpdateNetworkForward replaces the writable part of a forward.
func (c *Client) UpdateNetworkForward(ctx context.Context, network, address string, put api.NetworkForwardPut, etag string) error {
	return c.send(ctx, http.MethodPut, put, etag, "networks", network, "forwards", address)
}

// DeleteNetworkForward deletes a forward.
func (c *Client) DeleteNetworkForward(ctx context.Context, network, address string) error {
	return c.send(ctx, http.MethodDelete, nil, "", "networks", network, "forwards", address)
}
