package instances

import (
	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// storedDevices converts the devices of a request for a row.
func storedDevices(devices map[string]api.ConfigMap) map[string]map[string]string {
	return collect.MapValues(state.RowDevices(devices), state.WithoutEmpty)
}

// setConfig sets keys of a cloned row; an empty value unsets a key.
func setConfig(i *state.Instance, changes map[string]string) {
	i.Config = state.WithoutEmpty(collect.Merge(i.Config, changes))
}
