package client

import (
	"context"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// ConfigurationKeys lists the names of the keys that the server's configuration may have. It leaves out patterns that
// stand for many keys.
func (c *Client) ConfigurationKeys(ctx context.Context) ([]string, error) {
	return c.configurationKeys(ctx, "server")
}

// InstanceConfigurationKeys is ConfigurationKeys for instances and profiles.
func (c *Client) InstanceConfigurationKeys(ctx context.Context) ([]string, error) {
	return c.configurationKeys(ctx, "instance")
}

func (c *Client) configurationKeys(ctx context.Context, entity string) ([]string, error) {
	choices, err := c.ConfigurationChoices(ctx, entity)
	return slices.Sorted(maps.Keys(choices)), err
}

// ConfigurationChoices returns the configuration keys of the entity "server", "instance" or "project", without patterns. A key
// maps to its values if the server describes them as a fixed set, and otherwise to nil.
func (c *Client) ConfigurationChoices(ctx context.Context, entity string) (map[string][]string, error) {
	reply, err := c.Query(ctx, http.MethodGet, c.path(nil, "metadata", "configuration"), nil, "")
	if err != nil {
		return nil, err
	}
	var answer struct {
		Configs map[string]map[string]struct {
			Keys []map[string]keyDescription `json:"keys"`
		} `json:"configs"`
	}
	if err := reply.Decode(&answer); err != nil {
		return nil, err
	}
	choices := map[string][]string{}
	for _, group := range answer.Configs[entity] {
		for _, key := range group.Keys {
			for name, description := range key {
				if !strings.ContainsAny(name, "*<{") {
					choices[name] = description.choices()
				}
			}
		}
	}
	return choices, nil
}

type keyDescription struct {
	Type    string   `json:"type"`
	Long    string   `json:"longdesc"`
	Choices []string `json:"choices"`
}

// enumeration matches a description that is only a list of values in backquotes.
var enumeration = regexp.MustCompile("^`[^`]+`(, `[^`]+`)*$")

func (d keyDescription) choices() []string {
	switch {
	case d.Type == "bool":
		return []string{"true", "false"}
	case len(d.Choices) > 0:
		return d.Choices
	case enumeration.MatchString(d.Long):
		return strings.Split(strings.Trim(d.Long, "`"), "`, `")
	}
	return nil
}
