package client

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"incusd/api"
)

const pathRollout = "/1.0/cluster/rollout"

// Rollout returns the rollout in progress, or the last one. It fails with api.NotFound if there has been none.
func (c *Client) Rollout(ctx context.Context) (*api.Rollout, error) {
	return fetch[api.Rollout](ctx, c, pathRollout)
}

// PlanRollout returns what StartRollout would do. It changes nothing.
func (c *Client) PlanRollout(ctx context.Context, post api.RolloutPost) (*api.RolloutPlan, error) {
	return decoded[api.RolloutPlan](c.Query(ctx, http.MethodPost, pathRollout+"/plan", post, ""))
}

// StartRollout starts a reboot or an upgrade of the members, which continues without the client.
func (c *Client) StartRollout(ctx context.Context, post api.RolloutPost) (*api.Rollout, error) {
	return decoded[api.Rollout](c.Query(ctx, http.MethodPost, pathRollout, post, ""))
}

// UpdateRolloutState pauses, resumes, cancels or finishes the rollout, or skips a member.
func (c *Client) UpdateRolloutState(ctx context.Context, post api.RolloutStatePost) (*api.Rollout, error) {
	return decoded[api.Rollout](c.Query(ctx, http.MethodPost, pathRollout+"/state", post, ""))
}

// UploadRolloutPackage sends a Debian package for an upgrade. The server deletes it after an hour unless a rollout uses it.
func (c *Client) UploadRolloutPackage(ctx context.Context, file io.Reader) (*api.RolloutPackage, error) {
	header := http.Header{"Content-Type": {"application/octet-stream"}}
	return decoded[api.RolloutPackage](c.upload(ctx, http.MethodPost, pathRollout+"/packages", header, file))
}

// DeleteRolloutPackage deletes an uploaded package that no rollout uses.
func (c *Client) DeleteRolloutPackage(ctx context.Context, id string) error {
	_, err := c.Query(ctx, http.MethodDelete, pathRollout+"/packages/"+url.PathEscape(id), nil, "")
	return err
}

// PendingReboots returns, by the name of each member that has answered, why its host needs a reboot; "" if it needs none.
func (c *Client) PendingReboots(ctx context.Context) (map[string]string, error) {
	reasons := map[string]string{}
	_, err := c.get(ctx, pathRollout+"/pending-reboots", &reasons)
	return reasons, err
}

// decoded returns the object in the reply to a request.
func decoded[T any](reply *Reply, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	var object T
	if err := reply.Decode(&object); err != nil {
		return nil, err
	}
	return &object, nil
}
