package api

import (
	"strings"

	"incusd/internal/config"
	"incusd/internal/config/keys"
	"incusd/internal/config/schema"
)

// A configurationKey describes a key as GET /1.0/metadata/configuration does.
type configurationKey struct {
	Default string `json:"defaultdesc,omitempty"`
	Long    string `json:"longdesc"`
	Scope   string `json:"scope"`
	Short   string `json:"shortdesc"`
	Type    string `json:"type"`
}

// configurationGroup lists keys that belong together, each as an object with one name.
type configurationGroup struct {
	Keys []map[string]configurationKey `json:"keys"`
}

// configurationGet describes the keys of the server, of instances and of projects: GET /1.0/metadata/configuration.
// Command lines use it to complete keys and values. It leaves out keys that this daemon refuses.
func (s *Server) configurationGet(*call) (reply, error) {
	configs := map[string]any{
		"server":   groupKeys(config.Keys()),
		"instance": groupKeys(schema.InstanceKeys()),
		"project":  groupKeys(schema.ProjectKeys()),
	}
	return reply{metadata: map[string]any{"configs": configs}}, nil
}

// groupKeys describes the keys of a table, grouped by the first part of their names.
func groupKeys(table keys.Table) map[string]configurationGroup {
	groups := map[string]configurationGroup{}
	for _, k := range table {
		if k.Refused != "" {
			continue
		}
		described := configurationKey{Default: k.Default, Long: k.Values, Scope: "global", Short: k.Doc, Type: k.Type.String()}
		if k.Scope == keys.Local {
			described.Scope = "local"
		}
		about, _, _ := strings.Cut(k.Name, ".")
		groups[about] = configurationGroup{append(groups[about].Keys, map[string]configurationKey{k.Name: described})}
	}
	return groups
}
