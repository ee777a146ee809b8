package client

import (
	"context"
	"net/http"
	"net/url"

	"incusd/api"
)

// EvacuationPlan returns what evacuating a member in that mode would do with its instances. It changes nothing.
func (c *Client) EvacuationPlan(ctx context.Context, name, mode string) ([]api.ClusterEvacuationStep, error) {
	steps := []api.ClusterEvacuationStep{}
	_, err := c.get(ctx, "/internal/cluster/members/"+url.PathEscape(name)+"/evacuation?"+url.Values{"mode": {mode}}.Encode(), &steps)
	return steps, err
}

// EmptyMember evacuates a member for its removal, and moves all its instances and custom volumes to other members. The
// operation fails before any change if one of them cannot move.
func (c *Client) EmptyMember(ctx context.Context, name string) (*api.Operation, error) {
	reply, err := c.Query(ctx, http.MethodPost, "/internal/cluster/members/"+url.PathEscape(name)+"/empty", nil, "")
	if err != nil {
		return nil, err
	}
	return reply.Operation()
}
