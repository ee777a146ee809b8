package client

import (
	"context"
	"net/http"
	"net/url"

	"incusd/api"
)

// MissingPlan says which instances and volumes the client's project, or all projects, lack, and how to restore them. It changes
// nothing. An empty repository stands for all. The client's target, if any, gets everything that has no member.
func (c *Client) MissingPlan(ctx context.Context, repository string, allProjects bool) (*api.MissingPlan, error) {
	query := url.Values{}
	if allProjects {
		query = everywhere(true)
	}
	if repository != "" {
		query.Set("repository", repository)
	}
	plan := new(api.MissingPlan)
	_, err := c.forRestic().get(ctx, c.path(query, "backup-missing"), plan)
	return plan, err
}

// DismissMissing gives up a lost instance or volume, so that MissingPlan no longer lists it. Its backups stay.
func (c *Client) DismissMissing(ctx context.Context, subjectID string) error {
	return c.send(ctx, http.MethodDelete, nil, "", "backup-missing", subjectID)
}
