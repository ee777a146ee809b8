package instance

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

// copyOrRefresh calls transfer, which sends post. With --refresh it then gives an existing copy the settings of post. The
// server does not apply those, but refuses the transfer if it would refuse them.
func copyOrRefresh(ctx context.Context, a *cli.App, to *client.Client, post *api.InstancesPost, f copyFlags, transfer func() error) error {
	if !f.refresh {
		return transfer()
	}
	existing, _, err := to.Instance(ctx, post.Name)
	if errors.Is(err, api.NotFound) {
		keepProtection(*post, f, "")
		post.Source.Refresh = false
		return transfer()
	} else if err != nil {
		return err
	}
	if err := checkRefreshFlags(existing, f); err != nil {
		return err
	}
	inherited, err := profileSettings(ctx, to, post.Profiles)
	if err != nil {
		return err
	}
	keepSafeguards(post.InstancePut, inherited, existing, f)
	keepProtection(*post, f, existing.Config[protectionKey])
	keepVolumes(post, existing)
	keepRootDisk(post.Devices, existing)
	if err := growRootDisk(ctx, a, to, existing, post.Devices[rootDiskName(post.Devices)]["size"]); err != nil {
		return err
	}
	if err := transfer(); err != nil {
		return err
	}
	if post.Config[protectionKey] == "" {
		delete(post.Config, protectionKey)
	}
	return refreshConfig(ctx, a, to, post.Name, post.InstancePut)
}

// keepRootDisk gives the root disk among the source's devices the name and the pool of the copy's.
func keepRootDisk(devices map[string]api.ConfigMap, existing *api.Instance) {
	own, name := rootDiskName(existing.ExpandedDevices), rootDiskName(devices)
	switch root := devices[name]; {
	case own == "":
	case name != "":
		delete(devices, name)
		root["pool"] = existing.ExpandedDevices[own]["pool"]
		devices[own] = root
	case existing.Devices[own] != nil:
		devices[own] = existing.Devices[own]
	}
}

// keepVolumes gives the disks among the source's devices the volumes that were copied with the instance, and asks to refresh those.
func keepVolumes(post *api.InstancesPost, existing *api.Instance) {
	for _, name := range slices.Sorted(maps.Keys(post.Devices)) {
		disk, own := post.Devices[name], existing.Devices[name]
		if post.Source.Type != "copy" || !isVolumeDisk(disk) || !isVolumeDisk(own) || slices.Contains(post.Source.SharedDisks, name) {
			continue
		}
		original, _, _ := strings.Cut(disk["source"], "/")
		if volume, _, _ := strings.Cut(own["source"], "/"); volume == api.VolumeOfCopy(existing.Name, original) {
			disk["pool"], disk["source"] = own["pool"], volume+strings.TrimPrefix(disk["source"], original)
			post.Source.RefreshDisks = append(post.Source.RefreshDisks, name)
		}
	}
}

// profileSettings returns the keys and the devices that profiles provide. It skips a missing one, which the server reports.
func profileSettings(ctx context.Context, c *client.Client, names []string) (api.ProfilePut, error) {
	all := api.ProfilePut{Config: api.ConfigMap{}, Devices: map[string]api.ConfigMap{}}
	for _, name := range names {
		profile, _, err := c.Profile(ctx, name)
		if errors.Is(err, api.NotFound) {
			continue
		} else if err != nil {
			return all, err
		}
		maps.Copy(all.Config, profile.Config)
		maps.Copy(all.Devices, profile.Devices)
	}
	return all, nil
}

// keepSafeguards adds the copy's safeguards to the source's settings put, unless those or a flag set them. inherited comes from the
// profiles in put.
func keepSafeguards(put api.InstancePut, inherited api.ProfilePut, existing *api.Instance, f copyFlags) {
	for key, value := range existing.ExpandedConfig {
		if api.IsSafeguardKey(key) && put.Config[key] == "" && inherited.Config[key] != value && !setsKey(f.config, key) {
			put.Config[key] = value
		}
	}
	for name, current := range existing.ExpandedDevices {
		for key, value := range current {
			nic, isOwn := put.Devices[name]
			if !isOwn {
				nic = maps.Clone(inherited.Devices[name])
			}
			if nic["type"] == "nic" && api.IsSafeguardOption(key) && nic[key] == "" && !setsKey(f.devices, name+","+key) {
				nic[key] = value
				put.Devices[name] = nic
			}
		}
	}
}

// keepProtection gives a copy its own delete protection unless a flag sets that. The source's would refuse the next refresh.
func keepProtection(post api.InstancesPost, f copyFlags, own string) {
	if !setsKey(f.config, protectionKey) {
		post.Config[protectionKey] = own // also if it is empty, because the server merges the source's keys
	}
}

// checkRefreshFlags rejects a pool or a member that the existing copy is not on.
func checkRefreshFlags(existing *api.Instance, f copyFlags) error {
	const hint = "a refresh leaves the copy where it is; omit the flag, or move the copy first"
	switch pool := existing.ExpandedDevices[rootDiskName(existing.ExpandedDevices)]["pool"]; {
	case f.pool != "" && f.pool != pool:
		return api.Errorf(api.BadRequest, "The copy %q is in the storage pool %q", existing.Name, pool).WithHint(hint)
	case f.target != "" && f.target != existing.Location && !strings.HasPrefix(f.target, "@"):
		return api.Errorf(api.BadRequest, "The copy %q is on the member %q", existing.Name, existing.Location).WithHint(hint)
	}
	return nil
}

// growRootDisk gives the root disk of a copy a larger size before the data arrive. A smaller size has to wait for them.
// A server with instance_refresh_check does that itself, and only if it accepts the refresh.
func growRootDisk(ctx context.Context, a *cli.App, c *client.Client, existing *api.Instance, size string) error {
	name := rootDiskName(existing.ExpandedDevices)
	root := maps.Clone(existing.ExpandedDevices[name])
	have, _ := api.ParseSize(root["size"]) // the server has validated it, and validates the new one
	want, _ := api.ParseSize(size)
	if have == 0 || want <= have {
		return nil
	}
	server, _, err := c.Server(ctx)
	if err != nil || slices.Contains(server.APIExtensions, "instance_refresh_check") {
		return err
	}
	root["size"] = size
	return instanceops.Update(ctx, a, c, existing.Name, func(put *api.InstancePut) error {
		put.Devices[name] = root
		return nil
	})
}

// refreshConfig updates an existing copy to the configuration of its source. The copy keeps its volatile keys, such as
// identity and MAC addresses.
func refreshConfig(ctx context.Context, a *cli.App, c *client.Client, name string, put api.InstancePut) error {
	current, etag, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	maps.DeleteFunc(put.Config, func(key, _ string) bool { // as for a new copy; the server has not checked them
		return strings.HasPrefix(key, "volatile.") && key != "volatile.base_image"
	})
	for key, value := range current.Config {
		if strings.HasPrefix(key, "volatile.") {
			put.Config[key] = value
		}
	}
	return instanceops.Put(ctx, a, c, name, put, etag)
}
