package project

import (
	"context"
	"math"
	"slices"

	"incusd/api"
	"incusd/client"
)

// teamHosts describes the servers that can run a team's containers.
type teamHosts struct {
	// poolSize is the size of the team's pool where it is smallest, in bytes.
	poolSize int64
}

func inspectHosts(ctx context.Context, c *client.Client, pool string, clustered bool) (*teamHosts, error) {
	hosts := &teamHosts{poolSize: math.MaxInt64}
	if !clustered {
		return hosts, hosts.add(ctx, c, pool)
	}
	members, err := c.Members(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		if slices.Contains(m.Roles, api.RoleWitness) {
			continue
		}
		if err := hosts.add(ctx, c.WithTarget(m.ServerName), pool); err != nil {
			return nil, api.Errorf(api.AsError(err).Reason, "Cannot read the pool of member %q: %v", m.ServerName, err).
				WithHint("the team's disk limit depends on it; repair that member with incus cluster doctor, or remove it")
		}
	}
	return hosts, nil
}

func (h *teamHosts) add(ctx context.Context, server *client.Client, pool string) error {
	resources, err := server.StoragePoolResources(ctx, pool)
	if err != nil {
		return err
	}
	h.poolSize = min(h.poolSize, int64(resources.Space.Total))
	return nil
}
