package preseed

import (
	"cmp"
	"context"
	"fmt"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
)

// dump is the current configuration, in the field order of Incus. As in Incus, certificates are always empty: trusted
// clients are not meant to be copied to another server.
type dump struct {
	Config         api.ConfigMap   `yaml:"config"`
	Networks       []dumpedNetwork `yaml:"networks"`
	StoragePools   []dumpedPool    `yaml:"storage_pools"`
	StorageVolumes []dumpedVolume  `yaml:"storage_volumes"`
	Profiles       []dumpedProfile `yaml:"profiles"`
	Projects       []dumpedProject `yaml:"projects"`
	Certificates   []string        `yaml:"certificates"`
	ClusterGroups  []dumpedGroup   `yaml:"cluster_groups"`
}

type dumpedNetwork struct {
	Config      api.ConfigMap `yaml:"config"`
	Description string        `yaml:"description"`
	Name        string        `yaml:"name"`
	Type        string        `yaml:"type"`
	Project     string        `yaml:"project"`
}

type dumpedPool struct {
	Config      api.ConfigMap `yaml:"config"`
	Description string        `yaml:"description"`
	Name        string        `yaml:"name"`
	Driver      string        `yaml:"driver"`
}

type dumpedVolume struct {
	Config      api.ConfigMap `yaml:"config"`
	Description string        `yaml:"description"`
	Name        string        `yaml:"name"`
	Type        string        `yaml:"type"`
	ContentType string        `yaml:"content_type"`
	Pool        string        `yaml:"pool"`
	Project     string        `yaml:"project"`
}

type dumpedProfile struct {
	Config      api.ConfigMap            `yaml:"config"`
	Description string                   `yaml:"description"`
	Devices     map[string]api.ConfigMap `yaml:"devices"`
	Name        string                   `yaml:"name"`
	Project     string                   `yaml:"project"`
}

type dumpedProject struct {
	Config      api.ConfigMap `yaml:"config"`
	Description string        `yaml:"description"`
	Name        string        `yaml:"name"`
}

// dumpedGroup omits the members, because a preseed that names missing members cannot be applied.
type dumpedGroup struct {
	Config      api.ConfigMap `yaml:"config"`
	Description string        `yaml:"description"`
	Name        string        `yaml:"name"`
}

// Dump prints the current configuration as a preseed.
func Dump(ctx context.Context, a *cli.App, c *client.Client) error {
	d, err := readDump(ctx, a, c)
	if err != nil {
		return err
	}
	if err := table.WriteYAML(a.Stdout, d); err != nil {
		return err
	}
	_, err = fmt.Fprintln(a.Stdout) // other tools rely on this empty line
	return err
}

func readDump(ctx context.Context, a *cli.App, c *client.Client) (*dump, error) {
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	d := &dump{Config: server.Config}
	if _, ok := d.Config["core.trust_password"]; ok {
		delete(d.Config, "core.trust_password")
		a.Warnf("core.trust_password is omitted because only its hash is stored; set it again after applying this preseed")
	}
	networks, err := c.Networks(ctx, true)
	if err != nil {
		return nil, err
	}
	for _, n := range networks {
		if n.Managed {
			d.Networks = append(d.Networks, dumpedNetwork{n.Config, n.Description, n.Name, n.Type, cmp.Or(n.Project, api.DefaultProject)})
		}
	}
	pools, err := c.StoragePools(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range pools {
		d.StoragePools = append(d.StoragePools, dumpedPool{p.Config, p.Description, p.Name, p.Driver})
		volumes, err := c.StorageVolumes(ctx, p.Name, true)
		if err != nil {
			return nil, err
		}
		seen := map[string]bool{}
		for _, v := range volumes {
			// A preseed does not assign volumes to members, so list each name once.
			key := v.Project + "/" + v.Name
			if seen[key] {
				continue
			}
			seen[key] = true
			d.StorageVolumes = append(d.StorageVolumes, dumpedVolume{v.Config, v.Description, v.Name, v.Type, v.ContentType, p.Name, cmp.Or(v.Project, api.DefaultProject)})
		}
	}
	profiles, err := c.Profiles(ctx, true)
	if err != nil {
		return nil, err
	}
	for _, p := range profiles {
		d.Profiles = append(d.Profiles, dumpedProfile{p.Config, p.Description, p.Devices, p.Name, unlessDefault(p.Project)})
	}
	projects, err := c.Projects(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range projects {
		d.Projects = append(d.Projects, dumpedProject{p.Config, p.Description, p.Name})
	}
	if !server.Environment.ServerClustered {
		return d, nil
	}
	groups, err := c.ClusterGroups(ctx)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		if !isBuiltIn(g) {
			d.ClusterGroups = append(d.ClusterGroups, dumpedGroup{g.Config, g.Description, g.Name})
		}
	}
	return d, nil
}

// isBuiltIn reports whether g is the unmodified default group.
func isBuiltIn(g api.ClusterGroup) bool {
	return g.Name == "default" && g.Description == "Default cluster group" && len(g.Config) == 0
}

// unlessDefault returns "" for the default project. Incus prints that for its profiles, but not for networks and volumes.
func unlessDefault(project string) string {
	if project == api.DefaultProject {
		return ""
	}
	return project
}
