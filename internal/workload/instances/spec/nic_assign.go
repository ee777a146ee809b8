package spec

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/internal/host/network"
	"incusd/internal/state"
)

// AssignNICs assigns guest interface names and MAC addresses to the NICs that lack them, as volatile keys of i, and
// removes the keys of NICs that no longer exist. It returns the changed keys.
func AssignNICs(view *state.View, i *state.Instance) (chosen map[string]string, err error) {
	_, all := view.Expand(i)
	chosen = map[string]string{}
	choose := func(key, value string) { chosen[key], i.Config[key] = value, value }
	for key := range i.Config {
		if device, ok := NICOfKey(key); ok && all[device]["type"] != "nic" {
			delete(i.Config, key)
			chosen[key] = ""
		}
	}
	names := map[string]bool{}
	for name, device := range all {
		if device["type"] == "nic" {
			names[cmp.Or(device["name"], i.Config["volatile."+name+".name"])] = true
		}
	}
	var macs map[string]bool
	number := 0 // all lower interface names are taken
	for _, name := range slices.Sorted(maps.Keys(all)) {
		device, prefix := all[name], "volatile."+name
		if device["type"] != "nic" {
			continue
		}
		if device["name"] == "" && i.Config[prefix+".name"] == "" {
			for names[interfaceName(number)] {
				number++
			}
			choose(prefix+".name", interfaceName(number))
			number++
		}
		if device["hwaddr"] == "" && i.Config[prefix+".hwaddr"] == "" {
			if macs == nil {
				macs = takenMACs(view, i)
			}
			mac, err := freeMAC(view.MACPattern(i.Project), macs)
			if err != nil {
				return nil, err
			}
			macs[mac] = true
			choose(prefix+".hwaddr", mac)
		}
	}
	return chosen, nil
}

// NICOfKey returns the NIC that a volatile key belongs to; ok is false for other keys.
func NICOfKey(key string) (device string, ok bool) {
	rest, ok := strings.CutPrefix(key, "volatile.")
	device, field, found := strings.CutLast(rest, ".")
	if !ok || !found || strings.HasSuffix(device, ".last_state") || !slices.Contains([]string{"hwaddr", "host_name", "name"}, field) {
		return "", false
	}
	return device, true
}

// guestName is the name of a NIC in the container.
func guestName(i *state.Instance, name string, device map[string]string) string {
	return cmp.Or(device["name"], i.Config["volatile."+name+".name"], name)
}

func interfaceName(number int) string { return fmt.Sprintf("eth%d", number) }

// takenMACs returns the MAC addresses of all bridges and instances, including i.
func takenMACs(view *state.View, i *state.Instance) map[string]bool {
	taken := map[string]bool{}
	for _, row := range view.Entities(state.EntityNetwork) {
		taken[network.DeriveMAC(view.MACPattern(row.Project), row.ID).String()] = true
	}
	for _, other := range append(view.Instances(""), i) {
		for key, value := range other.Config {
			if strings.HasSuffix(key, ".hwaddr") {
				taken[value] = true
			}
		}
	}
	return taken
}

// freeMAC returns a MAC address that matches pattern and is not taken.
func freeMAC(pattern string, taken map[string]bool) (string, error) {
	for range 1000 {
		if mac := network.DeriveMAC(pattern, rand.Text()).String(); !taken[mac] {
			return mac, nil
		}
	}
	return "", fmt.Errorf("no free MAC address matches the pattern %s", pattern)
}
