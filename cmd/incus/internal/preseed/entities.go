package preseed

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// An applier applies a preseed section by section and tracks the completed steps.
type applier struct {
	client *client.Client
	// clustered is true if the server is already a member.
	clustered bool
	done      []string
	// err is the failure of a step. The steps after it are skipped.
	err error
}

// step runs one step, unless an earlier one has failed. The error of a step lists the steps completed before it.
func (a *applier) step(what string, do func() error) {
	if a.err != nil {
		return
	}
	switch err := do(); {
	case err == nil:
		a.done = append(a.done, what)
	case len(a.done) > 0:
		a.err = fmt.Errorf("%s: %w (already applied: %s; fix the cause and repeat the command to continue)",
			what, err, strings.Join(a.done, ", "))
	default:
		a.err = fmt.Errorf("%s: %w", what, err)
	}
}

// applyEntities creates or updates the resources of a preseed in dependency order.
func (a *applier) applyEntities(ctx context.Context, p *Preseed) {
	for _, pool := range p.StoragePools {
		a.step("storage pool "+pool.Name, func() error { return a.applyPool(ctx, pool) })
	}
	isDefault := func(n Network) bool { return n.Project == "" || n.Project == api.DefaultProject }
	for _, n := range p.Networks {
		if isDefault(n) {
			a.step("network "+n.Name, func() error { return a.applyNetwork(ctx, n) })
		}
	}
	for _, project := range p.Projects {
		a.step("project "+project.Name, func() error { return a.applyProject(ctx, project) })
	}
	for _, n := range p.Networks {
		if !isDefault(n) {
			a.step("network "+n.Name, func() error { return a.applyNetwork(ctx, n) })
		}
	}
	for _, v := range p.StorageVolumes {
		a.step("storage volume "+v.Name, func() error { return a.applyVolume(ctx, v) })
	}
	for _, profile := range p.Profiles {
		a.step("profile "+profile.Name, func() error { return a.applyProfile(ctx, profile) })
	}
}

// MergeConfig returns a copy of current with overrides applied.
func MergeConfig(current, overrides api.ConfigMap) api.ConfigMap {
	out := api.ConfigMap{}
	maps.Copy(out, current)
	maps.Copy(out, overrides)
	return out
}

// patchConfig is MergeConfig, but removes keys with empty values.
func patchConfig(current, overrides api.ConfigMap) api.ConfigMap {
	out := MergeConfig(current, overrides)
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	return out
}

// equalJSON reports whether an update is a no-op. Skipping those lets a preseed be applied at every boot.
func equalJSON[P any](current, put P) bool {
	before, err := json.Marshal(current)
	after, otherErr := json.Marshal(put)
	return err == nil && otherErr == nil && bytes.Equal(before, after)
}

// memberSpecificKeys lists the member-specific keys, by entity type.
var memberSpecificKeys = map[string][]string{
	"storage-pool": {
		"source", "source.wipe", "volatile.initial_source", "zfs.pool_name", "lvm.thinpool_name", "lvm.vg_name",
		"lvm.vg.force_reuse", "size",
	},
	"network": {"parent", "bridge.external_interfaces", "overlay.address", "bgp.ipv4.nexthop", "bgp.ipv6.nexthop"},
}

// withoutMemberKeys removes the member-specific keys if the server is clustered, where they can only be changed per
// member. It always removes empty ones, which received their default at creation.
func (a *applier) withoutMemberKeys(entity string, config api.ConfigMap) api.ConfigMap {
	out := maps.Clone(config)
	maps.DeleteFunc(out, func(key, value string) bool {
		return slices.Contains(memberSpecificKeys[entity], key) && (a.clustered || value == "")
	})
	return out
}

// withoutResolvedDefaults removes "auto" and empty values that the server has already resolved. Some defaults apply
// only at creation, so an empty value would mean something else in an update.
func withoutResolvedDefaults(desired, current api.ConfigMap) api.ConfigMap {
	out := maps.Clone(desired)
	maps.DeleteFunc(out, func(key, value string) bool {
		isDefault := value == "" && (strings.HasPrefix(key, "features.") || slices.Contains([]string{"ipv4.address", "ipv4.nat", "ipv6.address", "ipv6.nat"}, key))
		return current[key] != "" && (value == "auto" || isDefault)
	})
	return out
}

func (a *applier) applyPool(ctx context.Context, pool api.StoragePoolsPost) error {
	return cli.RetryOnConflict(func() error {
		current, etag, err := a.client.StoragePool(ctx, pool.Name)
		if errors.Is(err, api.NotFound) {
			return a.client.CreateStoragePool(ctx, pool)
		}
		if err != nil {
			return err
		}
		if pool.Driver != "" && current.Driver != pool.Driver {
			return api.Errorf(api.Conflict, "Storage pool %q is of type %q instead of %q", pool.Name, current.Driver, pool.Driver)
		}
		put := current.StoragePoolPut
		put.Config = patchConfig(put.Config, a.withoutMemberKeys("storage-pool", pool.Config))
		put.Description = cmp.Or(pool.Description, put.Description)
		if equalJSON(current.StoragePoolPut, put) {
			return nil
		}
		return a.client.UpdateStoragePool(ctx, pool.Name, put, etag)
	})
}

func (a *applier) applyNetwork(ctx context.Context, n Network) error {
	c := a.client.WithProject(n.Project)
	return cli.RetryOnConflict(func() error {
		current, etag, err := c.Network(ctx, n.Name)
		if errors.Is(err, api.NotFound) || err == nil && !current.Managed {
			return c.CreateNetwork(ctx, n.NetworksPost)
		}
		if err != nil {
			return err
		}
		put := current.NetworkPut
		put.Config = patchConfig(put.Config, withoutResolvedDefaults(a.withoutMemberKeys("network", n.Config), put.Config))
		put.Description = cmp.Or(n.Description, put.Description)
		if equalJSON(current.NetworkPut, put) {
			return nil
		}
		return c.UpdateNetwork(ctx, n.Name, put, etag)
	})
}

func (a *applier) applyProject(ctx context.Context, project api.ProjectsPost) error {
	return cli.RetryOnConflict(func() error {
		current, etag, err := a.client.Project(ctx, project.Name)
		if errors.Is(err, api.NotFound) {
			return a.client.CreateProject(ctx, project)
		}
		if err != nil {
			return err
		}
		put := current.ProjectPut
		put.Config = patchConfig(put.Config, withoutResolvedDefaults(project.Config, put.Config))
		put.Description = cmp.Or(project.Description, put.Description)
		if equalJSON(current.ProjectPut, put) {
			return nil
		}
		return a.client.UpdateProject(ctx, project.Name, put, etag)
	})
}

func (a *applier) applyVolume(ctx context.Context, v Volume) error {
	c := a.client.WithProject(v.Project)
	v.Type = cmp.Or(v.Type, api.VolumeCustom)
	return cli.RetryOnConflict(func() error {
		current, etag, err := c.StorageVolume(ctx, v.Pool, v.Name)
		if errors.Is(err, api.VolumeAmbiguous) {
			// A preseed refers to the server that it is applied to.
			if c, err = a.targetSelf(ctx, c); err != nil {
				return err
			}
			current, etag, err = c.StorageVolume(ctx, v.Pool, v.Name)
		}
		if errors.Is(err, api.NotFound) {
			return c.CreateStorageVolume(ctx, v.Pool, v.StorageVolumesPost)
		}
		if err != nil {
			return err
		}
		put := current.StorageVolumePut
		put.Config = patchConfig(put.Config, v.Config)
		put.Description = cmp.Or(v.Description, put.Description)
		if equalJSON(current.StorageVolumePut, put) {
			return nil
		}
		return c.UpdateStorageVolume(ctx, v.Pool, v.Name, put, etag)
	})
}

// targetSelf returns a client that targets the member it is connected to.
func (a *applier) targetSelf(ctx context.Context, c *client.Client) (*client.Client, error) {
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	return c.WithTarget(server.Environment.ServerName), nil
}

func (a *applier) applyProfile(ctx context.Context, profile Profile) error {
	c := a.client.WithProject(profile.Project)
	return cli.RetryOnConflict(func() error {
		current, etag, err := c.Profile(ctx, profile.Name)
		if errors.Is(err, api.NotFound) {
			return c.CreateProfile(ctx, profile.ProfilesPost)
		}
		if err != nil {
			return err
		}
		put := current.ProfilePut
		put.Config = patchConfig(put.Config, profile.Config)
		put.Devices = maps.Clone(put.Devices)
		if put.Devices == nil && len(profile.Devices) > 0 {
			put.Devices = map[string]api.ConfigMap{}
		}
		for name, device := range profile.Devices {
			put.Devices[name] = patchConfig(put.Devices[name], device)
		}
		put.Description = cmp.Or(profile.Description, put.Description)
		if equalJSON(current.ProfilePut, put) {
			return nil
		}
		return c.UpdateProfile(ctx, profile.Name, put, etag)
	})
}

// applyCertificate adds a trusted client, or updates the permissions of an existing one.
func (a *applier) applyCertificate(ctx context.Context, post api.CertificatesPost) error {
	return cli.RetryOnConflict(func() error {
		current, etag, err := a.client.Certificate(ctx, fingerprintOf(post))
		if errors.Is(err, api.NotFound) {
			return a.client.CreateCertificate(ctx, post)
		}
		if err != nil {
			return err
		}
		put := current.Put()
		put.Name, put.Description = cmp.Or(post.Name, put.Name), cmp.Or(post.Description, put.Description)
		put.Type, put.Restricted, put.Projects = post.Type, post.Restricted, post.Projects
		if put.Type == current.Type && put.Name == current.Name && put.Description == current.Description &&
			put.Restricted == current.Restricted && slices.Equal(put.Projects, current.Projects) {
			return nil
		}
		return a.client.UpdateCertificate(ctx, current.Fingerprint, put, etag)
	})
}

// applyGroup creates or updates a group. If the preseed omits the members, they are unchanged.
func (a *applier) applyGroup(ctx context.Context, group api.ClusterGroupsPost) error {
	return cli.RetryOnConflict(func() error {
		current, etag, err := a.client.ClusterGroup(ctx, group.Name)
		if errors.Is(err, api.NotFound) {
			if err := a.client.CreateClusterGroup(ctx, group); err != nil {
				return fmt.Errorf("Failed to create cluster group: %w", err)
			}
			return nil
		}
		if err != nil {
			return err
		}
		put := current.ClusterGroupPut
		put.Config = patchConfig(put.Config, group.Config)
		put.Description = cmp.Or(group.Description, put.Description)
		if group.Members != nil {
			put.Members = group.Members
		}
		if equalJSON(current.ClusterGroupPut, put) {
			return nil
		}
		if err := a.client.UpdateClusterGroup(ctx, group.Name, put, etag); err != nil {
			return fmt.Errorf("Failed to update cluster group: %w", err)
		}
		return nil
	})
}
