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

// An application applies a preseed, section by section, and remembers the finished parts.
type application struct {
	app    *cli.App
	client *client.Client
	// clustered says whether the server is a member already.
	clustered bool
	done      []string
}

// step carries out one part. If it fails, the error lists the parts that were finished before.
func (a *application) step(what string, do func() error) error {
	if err := do(); err != nil {
		err = fmt.Errorf("%s: %w", what, err)
		if len(a.done) > 0 {
			err = fmt.Errorf("%w (done before: %s; when that is mended, run the same command again to go on)", err, strings.Join(a.done, ", "))
		}
		return err
	}
	a.done = append(a.done, what)
	return nil
}

// entities makes or changes all objects in a preseed. The order makes sure that each object exists before another one
// needs it.
func (a *application) entities(ctx context.Context, p *Preseed) error {
	for _, pool := range p.StoragePools {
		if err := a.step("storage pool "+pool.Name, func() error { return a.pool(ctx, pool) }); err != nil {
			return err
		}
	}
	isDefault := func(n Network) bool { return n.Project == "" || n.Project == api.DefaultProject }
	for _, n := range p.Networks {
		if isDefault(n) {
			if err := a.step("network "+n.Name, func() error { return a.network(ctx, n) }); err != nil {
				return err
			}
		}
	}
	for _, project := range p.Projects {
		if err := a.step("project "+project.Name, func() error { return a.project(ctx, project) }); err != nil {
			return err
		}
	}
	for _, n := range p.Networks {
		if !isDefault(n) {
			if err := a.step("network "+n.Name, func() error { return a.network(ctx, n) }); err != nil {
				return err
			}
		}
	}
	for _, v := range p.StorageVolumes {
		if err := a.step("storage volume "+v.Name, func() error { return a.volume(ctx, v) }); err != nil {
			return err
		}
	}
	for _, profile := range p.Profiles {
		if err := a.step("profile "+profile.Name, func() error { return a.profile(ctx, profile) }); err != nil {
			return err
		}
	}
	return nil
}

// MergeConfig returns now with the keys of more added or replaced.
func MergeConfig(now, more api.ConfigMap) api.ConfigMap {
	out := maps.Clone(now)
	if out == nil {
		out = api.ConfigMap{}
	}
	maps.Copy(out, more)
	return out
}

// updated returns now with the keys of more added, replaced or, if they are empty, removed.
func updated(now, more api.ConfigMap) api.ConfigMap {
	out := MergeConfig(now, more)
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	return out
}

// same reports whether an update would change nothing. Then it is not sent, so that a preseed can be applied at each
// start of a machine.
func same[P any](now, put P) bool {
	before, err := json.Marshal(now)
	after, otherErr := json.Marshal(put)
	return err == nil && otherErr == nil && bytes.Equal(before, after)
}

// specificKeys are the keys that each member has for itself, by the kind of entity.
var specificKeys = map[string][]string{
	"storage-pool": {
		"source", "source.wipe", "volatile.initial_source", "zfs.pool_name", "lvm.thinpool_name", "lvm.vg_name",
		"lvm.vg.force_reuse", "size",
	},
	"network": {"parent", "bridge.external_interfaces", "bgp.ipv4.nexthop", "bgp.ipv6.nexthop"},
}

// own removes the member-specific keys if the server is clustered, because they can then only be changed for one
// member. Such a key without a value has had its default since the object was made.
func (a *application) own(entity string, config api.ConfigMap) api.ConfigMap {
	out := maps.Clone(config)
	maps.DeleteFunc(out, func(key, value string) bool {
		return slices.Contains(specificKeys[entity], key) && (a.clustered || value == "")
	})
	return out
}

// unchosen removes the values that leave a choice to the server, if it has made that choice already. It makes some
// choices only for new objects, so an empty value would mean another thing afterwards.
func unchosen(wanted, now api.ConfigMap) api.ConfigMap {
	out := maps.Clone(wanted)
	maps.DeleteFunc(out, func(key, value string) bool {
		isDefault := value == "" && (strings.HasPrefix(key, "features.") || slices.Contains([]string{"ipv4.address", "ipv4.nat", "ipv6.address", "ipv6.nat"}, key))
		return now[key] != "" && (value == "auto" || isDefault)
	})
	return out
}

func (a *application) pool(ctx context.Context, pool api.StoragePoolsPost) error {
	return cli.RetryOnConflict(func() error {
		now, etag, err := a.client.StoragePool(ctx, pool.Name)
		if errors.Is(err, api.NotFound) {
			return a.client.CreateStoragePool(ctx, pool)
		}
		if err != nil {
			return err
		}
		if pool.Driver != "" && now.Driver != pool.Driver {
			return api.Errorf(api.Conflict, "Storage pool %q is of type %q instead of %q", pool.Name, now.Driver, pool.Driver)
		}
		put := now.StoragePoolPut
		put.Config = updated(put.Config, a.own("storage-pool", pool.Config))
		put.Description = cmp.Or(pool.Description, put.Description)
		if same(now.StoragePoolPut, put) {
			return nil
		}
		return a.client.UpdateStoragePool(ctx, pool.Name, put, etag)
	})
}

func (a *application) network(ctx context.Context, n Network) error {
	c := a.client.WithProject(n.Project)
	return cli.RetryOnConflict(func() error {
		now, etag, err := c.Network(ctx, n.Name)
		if errors.Is(err, api.NotFound) || err == nil && !now.Managed {
			return c.CreateNetwork(ctx, n.NetworksPost)
		}
		if err != nil {
			return err
		}
		put := now.NetworkPut
		put.Config = updated(put.Config, unchosen(a.own("network", n.Config), put.Config))
		put.Description = cmp.Or(n.Description, put.Description)
		if same(now.NetworkPut, put) {
			return nil
		}
		return c.UpdateNetwork(ctx, n.Name, put, etag)
	})
}

func (a *application) project(ctx context.Context, project api.ProjectsPost) error {
	return cli.RetryOnConflict(func() error {
		now, etag, err := a.client.Project(ctx, project.Name)
		if errors.Is(err, api.NotFound) {
			return a.client.CreateProject(ctx, project)
		}
		if err != nil {
			return err
		}
		put := now.ProjectPut
		put.Config = updated(put.Config, unchosen(project.Config, put.Config))
		put.Description = cmp.Or(project.Description, put.Description)
		if same(now.ProjectPut, put) {
			return nil
		}
		return a.client.UpdateProject(ctx, project.Name, put, etag)
	})
}

func (a *application) volume(ctx context.Context, v Volume) error {
	c := a.client.WithProject(v.Project)
	if v.Type == "" {
		v.Type = api.VolumeCustom
	}
	return cli.RetryOnConflict(func() error {
		now, etag, err := c.StorageVolume(ctx, v.Pool, v.Name)
		if errors.Is(err, api.VolumeAmbiguous) {
			// A preseed is about the server to which it is applied.
			if c, err = a.here(ctx, c); err != nil {
				return err
			}
			now, etag, err = c.StorageVolume(ctx, v.Pool, v.Name)
		}
		if errors.Is(err, api.NotFound) {
			return c.CreateStorageVolume(ctx, v.Pool, v.StorageVolumesPost)
		}
		if err != nil {
			return err
		}
		put := now.StorageVolumePut
		put.Config = updated(put.Config, v.Config)
		put.Description = cmp.Or(v.Description, put.Description)
		if same(now.StorageVolumePut, put) {
			return nil
		}
		return c.UpdateStorageVolume(ctx, v.Pool, v.Name, put, etag)
	})
}

// here returns a client whose calls are about the member that answers them.
func (a *application) here(ctx context.Context, c *client.Client) (*client.Client, error) {
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	return c.WithTarget(server.Environment.ServerName), nil
}

func (a *application) profile(ctx context.Context, profile Profile) error {
	c := a.client.WithProject(profile.Project)
	return cli.RetryOnConflict(func() error {
		now, etag, err := c.Profile(ctx, profile.Name)
		if errors.Is(err, api.NotFound) {
			return c.CreateProfile(ctx, profile.ProfilesPost)
		}
		if err != nil {
			return err
		}
		put := now.ProfilePut
		put.Config = updated(put.Config, profile.Config)
		if put.Devices = maps.Clone(put.Devices); put.Devices == nil && len(profile.Devices) > 0 {
			put.Devices = map[string]api.ConfigMap{}
		}
		for name, device := range profile.Devices {
			put.Devices[name] = updated(put.Devices[name], device)
		}
		put.Description = cmp.Or(profile.Description, put.Description)
		if same(now.ProfilePut, put) {
			return nil
		}
		return c.UpdateProfile(ctx, profile.Name, put, etag)
	})
}

// certificates adds the clients in a preseed to the trust store.
func (a *application) certificates(ctx context.Context, p *Preseed) error {
	for _, c := range p.Certificates {
		if err := a.step("certificate "+c.Name, func() error { return a.certificate(ctx, c) }); err != nil {
			return err
		}
	}
	return nil
}

// certificate adds a client. If the client is trusted already, it gets the rights in the preseed.
func (a *application) certificate(ctx context.Context, post api.CertificatesPost) error {
	return cli.RetryOnConflict(func() error {
		now, etag, err := a.client.Certificate(ctx, fingerprintOf(post))
		if errors.Is(err, api.NotFound) {
			return a.client.CreateCertificate(ctx, post)
		}
		if err != nil {
			return err
		}
		put := now.Put()
		put.Name, put.Description = cmp.Or(post.Name, put.Name), cmp.Or(post.Description, put.Description)
		put.Type, put.Restricted, put.Projects = post.Type, post.Restricted, post.Projects
		if put.Type == now.Type && put.Name == now.Name && put.Description == now.Description &&
			put.Restricted == now.Restricted && slices.Equal(put.Projects, now.Projects) {
			return nil
		}
		return a.client.UpdateCertificate(ctx, now.Fingerprint, put, etag)
	})
}

// groups makes or changes the cluster groups in a preseed.
func (a *application) groups(ctx context.Context, p *Preseed) error {
	for _, group := range p.ClusterGroups {
		if err := a.step("cluster group "+group.Name, func() error { return a.group(ctx, group) }); err != nil {
			return err
		}
	}
	return nil
}

// group makes or changes a group. If the preseed names no members, the group keeps its members.
func (a *application) group(ctx context.Context, group api.ClusterGroupsPost) error {
	return cli.RetryOnConflict(func() error {
		now, etag, err := a.client.ClusterGroup(ctx, group.Name)
		if errors.Is(err, api.NotFound) {
			if err := a.client.CreateClusterGroup(ctx, group); err != nil {
				return fmt.Errorf("Failed to create cluster group: %w", err)
			}
			return nil
		}
		if err != nil {
			return err
		}
		put := now.ClusterGroupPut
		put.Config = updated(put.Config, group.Config)
		put.Description = cmp.Or(group.Description, put.Description)
		if group.Members != nil {
			put.Members = group.Members
		}
		if same(now.ClusterGroupPut, put) {
			return nil
		}
		if err := a.client.UpdateClusterGroup(ctx, group.Name, put, etag); err != nil {
			return fmt.Errorf("Failed to update cluster group: %w", err)
		}
		return nil
	})
}
