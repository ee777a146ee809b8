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

// generationKey is renewed by a refresh that applies the settings of its request.
const generationKey = "volatile.uuid.generation"

// copyOrRefresh calls transfer, which sends post. With --refresh, an existing copy also gets the settings of post.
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
	if err := checkRefreshFlags(existing, *post, f); err != nil {
		return err
	}
	keepProtection(*post, f, existing.Config[protectionKey])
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
	return refreshConfig(ctx, a, to, existing, post.InstancePut)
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

// keepProtection gives a copy its own delete protection unless a flag sets that. The source's would refuse the next refresh.
func keepProtection(post api.InstancesPost, f copyFlags, own string) {
	if !setsKey(f.config, protectionKey) {
		post.Config[protectionKey] = own // also if it is empty, because the server merges the source's keys
	}
}

// checkRefreshFlags rejects a pool or a member that the existing copy is not on, and a --share-volumes that would detach a volume of it.
func checkRefreshFlags(existing *api.Instance, post api.InstancesPost, f copyFlags) error {
	for _, name := range post.Source.SharedDisks {
		source := post.Devices[name]["source"]
		shared, _, _ := strings.Cut(source, "/")
		own, _, _ := strings.Cut(existing.Devices[name]["source"], "/")
		if isVolumeDisk(existing.Devices[name]) && own != shared && !setsKey(f.devices, name+",source") {
			return api.Errorf(api.Conflict, "--share-volumes would detach the volume %q from the copy %q", own, existing.Name).
				WithHint("omit the flag, and name each disk to share: -d %s,source=%s", name, source)
		}
	}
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

// refreshConfig updates a copy to the configuration of its source, unless the server has done so in the transfer; Incus does not. The
// copy keeps its volatile keys, such as identity and MAC addresses.
func refreshConfig(ctx context.Context, a *cli.App, c *client.Client, before *api.Instance, put api.InstancePut) error {
	current, etag, err := c.Instance(ctx, before.Name)
	if err != nil || current.Config[generationKey] != before.Config[generationKey] {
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
	return instanceops.Put(ctx, a, c, before.Name, put, etag)
}
