package spec

import (
	"encoding/json"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// RuntimeNIC returns a NIC for the runtime, which stores the encoded network.NIC to plug or unplug it later.
func RuntimeNIC(i *state.Instance, device map[string]string, n network.NIC) (runtime.NIC, error) {
	text, err := json.Marshal(n)
	return runtime.NIC{Device: n.Device, Name: guestName(i, n.Device, device), Description: string(text)}, err
}

// DecodeNIC decodes the network.NIC that RuntimeNIC has encoded.
func DecodeNIC(encoded string) (n network.NIC, err error) {
	err = bounded.Unmarshal([]byte(encoded), &n, bounded.Small)
	return n, err
}

// RuntimeNICs returns the NICs that a running container should have.
func RuntimeNICs(view *state.View, i *state.Instance, reject func(device string, err error) error) ([]runtime.NIC, error) {
	var nics []runtime.NIC
	_, all := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !IsAttachedNIC(all[name]) {
			continue
		}
		n, err := NIC(view, i, name, all[name])
		var nic runtime.NIC
		if err == nil {
			nic, err = RuntimeNIC(i, all[name], n)
		}
		if err == nil {
			nics = append(nics, nic)
		} else if err := reject(name, err); err != nil {
			return nil, err
		}
	}
	return nics, nil
}

// IsAttachedNIC reports whether a device is a NIC that the container gets.
func IsAttachedNIC(device map[string]string) bool {
	attached, set := api.ParseBool(device["attached"])
	return device["type"] == "nic" && (attached || !set)
}
