package client

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// ConfigurationKeys lists the names of the keys that the server's configuration may have. It leaves out patterns that
// stand for many keys.
func (c *Client) ConfigurationKeys(ctx context.Context) ([]string, error) {
	return c.configurationKeys(ctx, "server")
}

// InstanceConfigurationKeys is ConfigurationKeys for instances and profiles. An older server lists none.
func (c *Client) InstanceConfigurationKeys(ctx context.Context) ([]string, error) {
	return c.configurationKeys(ctx, "instance")
}

func (c *Client) configurationKeys(ctx context.Context, entity string) ([]string, error) {
	reply, err := c.Query(ctx, http.MethodGet, c.path(nil, "metadata", "configuration"), nil, "")
	if err != nil {
		return nil, err
	}
	var answer struct {
		Configs map[string]map[string]struct {
			Keys []map[string]any `json:"keys"`
		} `json:"configs"`
	}
	if err := reply.Decode(&answer); err != nil {
		return nil, err
	}
	var names []string
	for _, group := range answer.Configs[entity] {
		for _, key := range group.Keys {
			names = append(names, slices.Collect(maps.Keys(key))...)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return strings.ContainsAny(name, "*<{") })
	slices.Sort(names)
	return names, nil
}
