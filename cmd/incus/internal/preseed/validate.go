package preseed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/document"
)

// A preseedCheck finds everything that would keep a preseed from being applied, before anything is changed. It asks
// the server only about objects that the preseed mentions.
type preseedCheck struct {
	preseed *Preseed
	client  *client.Client

	server   *api.Server
	pools    map[string]api.StoragePool
	projects map[string]api.ProjectPut // existing projects, and those of the preseed as they will be
	networks map[string]map[string]api.Network

	problems []api.Error
	// place is where in the file the checked entry is, to begin a problem with.
	place string
}

// check refuses a preseed that cannot be applied, with all reasons.
func (a *application) check(ctx context.Context, p *Preseed) error {
	c := &preseedCheck{preseed: p, client: a.client, networks: map[string]map[string]api.Network{}}
	if err := c.read(ctx); err != nil {
		return err
	}
	c.checkTwice()
	c.checkPools()
	c.checkProjects()
	if err := c.checkNetworks(ctx); err != nil {
		return err
	}
	c.checkVolumes()
	if err := c.checkProfiles(ctx); err != nil {
		return err
	}
	if err := c.checkGroups(ctx, a.clustered); err != nil {
		return err
	}
	return c.result()
}

// result returns one error for all problems.
func (c *preseedCheck) result() error {
	switch len(c.problems) {
	case 0:
		return nil
	case 1:
		problem := c.problems[0]
		problem.Message += "; nothing was changed"
		return &problem
	}
	return &problemsError{
		api.Errorf(api.BadRequest, "The preseed cannot be applied, for %d reasons; nothing was changed", len(c.problems)), c.problems,
	}
}

// A problemsError is an error with several problems, each with its own next step.
type problemsError struct {
	whole    *api.Error
	problems []api.Error
}

func (e *problemsError) Error() string { return e.whole.Error() }

func (e *problemsError) Unwrap() error { return e.whole }

func (e *problemsError) Problems() []api.Error { return e.problems }

func (c *preseedCheck) problem(reason api.Reason, hint, format string, args ...any) {
	c.problems = append(c.problems, *api.Errorf(reason, c.place+format, args...).WithHint("%s", hint))
}

// look says which value the next problem is about.
func (c *preseedCheck) look(path ...any) { c.place = c.preseed.at(path...) }

// misspelt adds a problem if a value is none of those that there are, but resembles one.
func (c *preseedCheck) misspelt(what, value string, known ...string) bool {
	near := document.Nearest(value, known)
	if value == "" || slices.Contains(known, value) || near == "" {
		return false
	}
	c.problem(api.BadRequest, "did you mean "+near+"?", "%s %q does not exist", what, value)
	return true
}

// read reads the objects that several checks need.
func (c *preseedCheck) read(ctx context.Context) (err error) {
	if len(c.preseed.StoragePools) > 0 {
		if c.server, _, err = c.client.Server(ctx); err != nil {
			return err
		}
	}
	if len(c.preseed.StoragePools)+len(c.preseed.StorageVolumes) > 0 || c.mentions("disk", "pool") {
		pools, err := c.client.StoragePools(ctx)
		if err != nil {
			return err
		}
		c.pools = byName(pools, func(p api.StoragePool) string { return p.Name })
	}
	return c.readProjects(ctx)
}

func byName[T any](all []T, name func(T) string) map[string]T {
	out := make(map[string]T, len(all))
	for _, o := range all {
		out[name(o)] = o
	}
	return out
}

// mentions reports whether a device of that type in any profile has the key.
func (c *preseedCheck) mentions(kind, key string) bool {
	return slices.ContainsFunc(c.preseed.Profiles, func(p Profile) bool {
		for _, dev := range p.Devices {
			if wants(dev, kind, key) != "" {
				return true
			}
		}
		return false
	})
}

// wants returns the value of key if the device has that type. A device without a type also counts, because it is
// merged into an existing one.
func wants(dev api.ConfigMap, kind, key string) string {
	if dev["type"] != "" && dev["type"] != kind {
		return ""
	}
	return dev[key]
}

func (c *preseedCheck) readProjects(ctx context.Context) error {
	named := func(project string) bool { return project != "" && project != api.DefaultProject }
	p := c.preseed
	if len(p.Projects) == 0 &&
		!slices.ContainsFunc(p.Networks, func(n Network) bool { return named(n.Project) }) &&
		!slices.ContainsFunc(p.StorageVolumes, func(v Volume) bool { return named(v.Project) }) &&
		!slices.ContainsFunc(p.Profiles, func(f Profile) bool { return named(f.Project) }) {
		return nil
	}
	projects, err := c.client.Projects(ctx)
	if err != nil {
		return err
	}
	c.projects = map[string]api.ProjectPut{}
	for _, project := range projects {
		c.projects[project.Name] = project.ProjectPut
	}
	for _, project := range p.Projects {
		next := c.projects[project.Name]
		next.Config = MergeConfig(next.Config, project.Config)
		c.projects[project.Name] = next
	}
	return nil
}

// checkTwice refuses two entries for the same object, because it is not clear which one should count.
func (c *preseedCheck) checkTwice() {
	p := c.preseed
	twice(c, "storage_pools", p.StoragePools, func(e api.StoragePoolsPost) string { return strconv.Quote(e.Name) })
	twice(c, "networks", p.Networks, func(e Network) string { return inProject(e.Name, e.Project) })
	twice(c, "projects", p.Projects, func(e api.ProjectsPost) string { return strconv.Quote(e.Name) })
	twice(c, "profiles", p.Profiles, func(e Profile) string { return inProject(e.Name, e.Project) })
	twice(c, "cluster_groups", p.ClusterGroups, func(e api.ClusterGroupsPost) string { return strconv.Quote(e.Name) })
	twice(c, "certificates", p.Certificates, fingerprintOf)
	twice(c, "storage_volumes", p.StorageVolumes, func(e Volume) string { return inProject(e.Name, e.Project) + " on " + strconv.Quote(e.Pool) })
}

func twice[T any](c *preseedCheck, section string, entries []T, what func(T) string) {
	count := map[string]int{}
	for i, e := range entries {
		if count[what(e)]++; count[what(e)] == 2 {
			c.look(section, i)
			c.problem(api.BadRequest, "make one entry of them", "%s: %s is there more than once", section, what(e))
		}
	}
}

func inProject(name, project string) string {
	if project == "" || project == api.DefaultProject {
		return strconv.Quote(name)
	}
	return fmt.Sprintf("%q in project %q", name, project)
}

func (c *preseedCheck) checkName(section string, i int, name string) {
	c.look(section, i, "name")
	if err := api.ValidateName(name); err != nil {
		c.problem(api.NameInvalid, "choose another name", "%s: %q: %v", section, name, err)
	}
}

func (c *preseedCheck) checkPools() {
	for i, pool := range c.preseed.StoragePools {
		now, exists := c.pools[pool.Name]
		c.checkName("storage_pools", i, pool.Name)
		c.look("storage_pools", i, "driver")
		switch {
		case !supports(c.server, pool.Driver) && c.misspelt("storage_pools: the driver", pool.Driver, cli.StorageDrivers(c.server)...):
		case exists && pool.Driver != "" && now.Driver != pool.Driver:
			c.problem(api.Conflict, "choose another name, or leave the driver out", "storage_pools: Storage pool %q is of type %q instead of %q", pool.Name, now.Driver, pool.Driver)
		case !exists && pool.Driver == "":
			c.problem(api.BadRequest, "use one of "+strings.Join(cli.StorageDrivers(c.server), ", "), "storage_pools: %q has no driver", pool.Name)
		case pool.Driver != "" && !supports(c.server, pool.Driver):
			c.problem(api.DriverUnavailable, fmt.Sprintf("use one of %s, or install what %s needs", strings.Join(cli.StorageDrivers(c.server), ", "), pool.Driver),
				"storage_pools: the driver %q of %q isn't available on this machine", pool.Driver, pool.Name)
		}
	}
}

func (c *preseedCheck) checkProjects() {
	for i, project := range c.preseed.Projects {
		c.checkName("projects", i, project.Name)
	}
}

// hasProject reports whether an entry's project exists or will be made. If neither is so, it adds a problem.
func (c *preseedCheck) hasProject(section string, i int, name, project string) bool {
	if project == "" || project == api.DefaultProject {
		return true
	}
	_, ok := c.projects[project]
	if !ok {
		c.look(section, i, "project")
		c.problem(api.NotFound, "add it to the section projects", "%s: the project %q of %q doesn't exist", section, project, name)
	}
	return ok
}

// owner returns the project whose networks a project uses.
func (c *preseedCheck) owner(project string) string {
	if own, _ := api.ParseBool(c.projects[project].Config["features.networks"]); own {
		return project
	}
	return api.DefaultProject
}

// managed returns the managed networks of a project, by name.
func (c *preseedCheck) managed(ctx context.Context, owner string) (map[string]api.Network, error) {
	if found, ok := c.networks[owner]; ok {
		return found, nil
	}
	all, err := c.client.WithProject(owner).Networks(ctx, false)
	if err != nil && !errors.Is(err, api.NotFound) { // a project that is only in the preseed has no networks yet
		return nil, err
	}
	found := byName(slices.DeleteFunc(all, func(n api.Network) bool { return !n.Managed }), func(n api.Network) string { return n.Name })
	c.networks[owner] = found
	return found, nil
}

func (c *preseedCheck) checkNetworks(ctx context.Context) error {
	for i, n := range c.preseed.Networks {
		c.checkName("networks", i, n.Name)
		if !c.hasProject("networks", i, n.Name, n.Project) {
			continue
		}
		c.look("networks", i, "type")
		if c.misspelt("networks: the type", n.Type, networkTypes...) {
			continue
		}
		found, err := c.managed(ctx, c.owner(n.Project))
		if err != nil {
			return err
		}
		if now, exists := found[n.Name]; exists && n.Type != "" && now.Type != n.Type {
			c.problem(api.Conflict, "choose another name, or leave the type out", "networks: Network %q is of type %q instead of %q", n.Name, now.Type, n.Type)
		}
	}
	return nil
}

func (c *preseedCheck) checkVolumes() {
	for i, v := range c.preseed.StorageVolumes {
		c.checkName("storage_volumes", i, v.Name)
		c.hasProject("storage_volumes", i, v.Name, v.Project)
		c.look("storage_volumes", i, "pool")
		c.hasPool(fmt.Sprintf("storage_volumes: the storage pool %q of %q", v.Pool, v.Name), v.Pool)
		c.look("storage_volumes", i, "content_type")
		c.misspelt("storage_volumes: the content type", v.ContentType, api.VolumeFilesystem, api.VolumeBlock, "iso")
		if v.Type != "" && v.Type != api.VolumeCustom {
			c.look("storage_volumes", i, "type")
			c.problem(api.BadRequest, "use "+api.VolumeCustom, "storage_volumes: %q cannot have the type %q", v.Name, v.Type)
		}
	}
}

// networkTypes are those that Incus knows. Which of them a server has, it says itself.
var networkTypes = []string{"bridge", "macvlan", "ovn", "physical", "sriov"}

// hasPool adds a problem if the pool neither exists nor is in the preseed. what describes the object that needs the
// pool.
func (c *preseedCheck) hasPool(what, name string) {
	_, exists := c.pools[name]
	if !exists && !slices.ContainsFunc(c.preseed.StoragePools, func(p api.StoragePoolsPost) bool { return p.Name == name }) {
		c.problem(api.NotFound, "add it to the section storage_pools", "%s doesn't exist", what)
	}
}

func (c *preseedCheck) checkProfiles(ctx context.Context) error {
	for i, profile := range c.preseed.Profiles {
		c.checkName("profiles", i, profile.Name)
		known := c.hasProject("profiles", i, profile.Name, profile.Project)
		for _, name := range slices.Sorted(maps.Keys(profile.Devices)) {
			dev := profile.Devices[name]
			c.look("profiles", i, "devices", name, "type")
			c.misspelt("profiles: for device "+strconv.Quote(name)+", the type", dev["type"], device.Types()...)
			if pool := wants(dev, "disk", "pool"); pool != "" {
				c.look("profiles", i, "devices", name, "pool")
				c.hasPool(fmt.Sprintf("profiles: the storage pool %q of device %q of %q", pool, name, profile.Name), pool)
			}
			network := wants(dev, "nic", "network")
			if network == "" || !known {
				continue
			}
			ok, err := c.hasNetwork(ctx, c.owner(profile.Project), network)
			if err != nil {
				return err
			}
			if !ok {
				c.look("profiles", i, "devices", name, "network")
				c.problem(api.NotFound, "add it to the section networks", "profiles: the network %q of device %q of %q doesn't exist", network, name, profile.Name)
			}
		}
	}
	return nil
}

// hasNetwork reports whether the project has a managed network of that name, or will have it.
func (c *preseedCheck) hasNetwork(ctx context.Context, owner, name string) (bool, error) {
	if slices.ContainsFunc(c.preseed.Networks, func(n Network) bool {
		return n.Name == name && c.owner(cmp.Or(n.Project, api.DefaultProject)) == owner
	}) {
		return true, nil
	}
	found, err := c.managed(ctx, owner)
	_, ok := found[name]
	return ok, err
}

// checkGroups finds members that do not exist. A server that forms a cluster is its only member.
func (c *preseedCheck) checkGroups(ctx context.Context, clustered bool) error {
	if len(c.preseed.ClusterGroups) == 0 {
		return nil
	}
	members := map[string]bool{}
	switch {
	case clustered:
		names, err := cli.MemberNames(ctx, c.client, nil)
		if err != nil {
			return err
		}
		for _, name := range names {
			members[name] = true
		}
	case c.preseed.enables():
		members[c.preseed.Cluster.ServerName] = true
	default:
		c.look("cluster_groups")
		c.problem(api.NotClustered, api.NotClustered.Hint(), "cluster_groups: this server is no member of a cluster")
		return nil
	}
	for i, group := range c.preseed.ClusterGroups {
		c.checkName("cluster_groups", i, group.Name)
		c.look("cluster_groups", i, "members")
		for _, name := range group.Members {
			if !members[name] {
				c.problem(api.MemberNotFound, "leave it out, and put it in when it is there: incus cluster group add "+name+" "+group.Name,
					"cluster_groups: the cluster has no member %q, which is to be in %q", name, group.Name)
			}
		}
	}
	return nil
}
