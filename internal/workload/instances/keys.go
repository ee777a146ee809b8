package instances

import (
	"maps"

	"incusd/api"
	"incusd/internal/state"
)

// storedDevices converts the devices of a request for a row.
func storedDevices(devices map[string]api.ConfigMap) map[string]map[string]string {
	out := map[string]map[string]string{}
	for name, device := range devices {
		out[name] = state.WithoutEmpty(device)
	}
	return out
}

// setConfig sets keys of a cloned row; an empty value unsets a key.
func setConfig(i *state.Instance, changes map[string]string) {
	config := state.WithoutEmpty(i.Config)
	maps.Copy(config, changes)
	i.Config = state.WithoutEmpty(config)
}
