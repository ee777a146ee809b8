package client

import (
	"context"
	"net/url"

	"incusd/api"
)

// EvacuationPlan returns what evacuating a member in that mode would do with its instances. It changes nothing.
func (c *Client) EvacuationPlan(ctx context.Context, name, mode string) ([]api.ClusterEvacuationStep, error) {
	steps := []api.ClusterEvacuationStep{}
	_, err := c.get(ctx, "/internal/cluster/members/"+url.PathEscape(name)+"/evacuation?"+url.Values{"mode": {mode}}.Encode(), &steps)
	return steps, err
}
