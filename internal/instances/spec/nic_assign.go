package spec

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/internal/network"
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
	var names []string
	for name, device := range all {
		if device["type"] == "nic" {
			names = append(names, cmp.Or(device["name"], i.Config["volatile."+name+".name"]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		device, prefix := all[name], "volatile."+name
		if device["type"] != "nic" {
			continue
		}
		if device["name"] == "" && i.Config[prefix+".name"] == "" {
			inside := freeName(names)
			names = append(names, inside)
			choose(prefix+".name", inside)
		}
		if device["hwaddr"] == "" && i.Config[prefix+".hwaddr"] == "" {
			mac, err := freeMAC(view, i)
			if err != nil {
				return nil, err
			}
			choose(prefix+".hwaddr", mac)
		}
	}
	return chosen, nil
}

// NICOfKey returns the NIC that a volatile key belongs to; ok is false for other keys.
func NICOfKey(key string) (device string, ok bool) {
	rest, ok := strings.CutPrefix(key, "volatile.")
	dot := strings.LastIndexByte(rest, '.')
	if !ok || dot < 0 || strings.HasSuffix(rest[:dot], ".last_state") || !slices.Contains([]string{"hwaddr", "host_name", "name"}, rest[dot+1:]) {
		return "", false
	}
	return rest[:dot], true
}

// guestName is the name of a NIC in the container.
func guestName(i *state.Instance, name string, device map[string]string) string {
	return cmp.Or(device["name"], i.Config["volatile."+name+".name"], name)
}

// freeName returns the first of eth0, eth1 and so on that is not taken.
func freeName(taken []string) string {
	for n := 0; ; n++ {
		if name := fmt.Sprintf("eth%d", n); !slices.Contains(taken, name) {
			return name
		}
	}
}

// freeMAC returns a MAC address that no bridge and no other instance has.
func freeMAC(view *state.View, i *state.Instance) (string, error) {
	pattern := view.MACPattern(i.Project)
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
	for range 1000 {
		if mac := network.DeriveMAC(pattern, rand.Text()).String(); !taken[mac] {
			return mac, nil
		}
	}
	return "", fmt.Errorf("no MAC address is left that looks like %s", pattern)
}
