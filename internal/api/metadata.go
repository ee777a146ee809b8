package api

import (
	"strings"

	"incusd/internal/config"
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

// configurationGet describes the keys of the server, and names those of instances: GET /1.0/metadata/configuration.
// Command lines use it to complete keys. It leaves out keys that this daemon refuses.
func (s *Server) configurationGet(*call) (reply, error) {
	groups := map[string]*configurationGroup{}
	for _, k := range config.Keys() {
		if k.Refused != "" {
			continue
		}
		about, _, _ := strings.Cut(k.Name, ".")
		if groups[about] == nil {
			groups[about] = &configurationGroup{}
		}
		scope := "global"
		if k.Scope == config.Local {
			scope = "local"
		}
		groups[about].Keys = append(groups[about].Keys, map[string]configurationKey{
			k.Name: {Default: k.Default, Long: k.Values, Scope: scope, Short: k.Doc, Type: k.Type.String()},
		})
	}
	return reply{metadata: map[string]any{"configs": map[string]any{"server": groups, "instance": instanceKeyGroups()}}}, nil
}

func instanceKeyGroups() map[string]configurationGroup {
	groups := map[string]configurationGroup{}
	for _, name := range schema.InstanceKeys() {
		about, _, _ := strings.Cut(name, ".")
		groups[about] = configurationGroup{append(groups[about].Keys, map[string]configurationKey{name: {Scope: "global", Type: "string"}})}
	}
	return groups
}
