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
	"incusd/internal/shared/spelling"
)

// A validator collects all problems that would prevent applying a preseed, before anything is changed. It fetches only
// the resources that the preseed refers to.
type validator struct {
	preseed *Preseed
	client  *client.Client

	server   *api.Server
	pools    map[string]api.StoragePool
	projects map[string]api.ProjectPut // existing projects merged with those of the preseed
	networks map[string]map[string]api.Network

	problems []api.Error
	// prefix is the line prefix of the next problem.
	prefix string
}

// validate checks p against the server and reports all problems in one error.
func (a *applier) validate(ctx context.Context, p *Preseed) error {
	c := &validator{preseed: p, client: a.client, networks: map[string]map[string]api.Network{}}
	if err := c.load(ctx); err != nil {
		return err
	}
	c.checkDuplicates()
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
func (c *validator) result() error {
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

// A problemsError combines several problems, each with its own hint.
type problemsError struct {
	summary  *api.Error
	problems []api.Error
}

func (e *problemsError) Error() string { return e.summary.Error() }

func (e *problemsError) Unwrap() error { return e.summary }

func (e *problemsError) Problems() []api.Error { return e.problems }

func (c *validator) addProblem(reason api.Reason, hint, format string, args ...any) {
	c.problems = append(c.problems, *api.Errorf(reason, c.prefix+format, args...).WithHint("%s", hint))
}

// locate sets the value that the next problem refers to.
func (c *validator) locate(path ...any) { c.prefix = c.preseed.linePrefix(path...) }

// checkSpelling adds a problem if value is unknown but resembles a known value, and reports whether it did.
func (c *validator) checkSpelling(what, value string, known ...string) bool {
	suggestion := spelling.Nearest(value, known)
	if value == "" || slices.Contains(known, value) || suggestion == "" {
		return false
	}
	c.addProblem(api.BadRequest, "did you mean "+suggestion+"?", "%s %q does not exist", what, value)
	return true
}

// load fetches the resources that several checks need.
func (c *validator) load(ctx context.Context) (err error) {
	if len(c.preseed.StoragePools) > 0 {
		if c.server, _, err = c.client.Server(ctx); err != nil {
			return err
		}
	}
	if len(c.preseed.StoragePools)+len(c.preseed.StorageVolumes) > 0 || c.hasDeviceKey("disk", "pool") {
		pools, err := c.client.StoragePools(ctx)
		if err != nil {
			return err
		}
		c.pools = byName(pools, func(p api.StoragePool) string { return p.Name })
	}
	return c.loadProjects(ctx)
}

func byName[T any](all []T, name func(T) string) map[string]T {
	out := make(map[string]T, len(all))
	for _, o := range all {
		out[name(o)] = o
	}
	return out
}

// hasDeviceKey reports whether a device of that type in any profile has the key.
func (c *validator) hasDeviceKey(kind, key string) bool {
	return slices.ContainsFunc(c.preseed.Profiles, func(p Profile) bool {
		for _, dev := range p.Devices {
			if deviceOption(dev, kind, key) != "" {
				return true
			}
		}
		return false
	})
}

// deviceOption returns the value of key if the device has the given type. A device without a type also matches, because
// it is merged into an existing one.
func deviceOption(dev api.ConfigMap, kind, key string) string {
	if dev["type"] != "" && dev["type"] != kind {
		return ""
	}
	return dev[key]
}

func (c *validator) loadProjects(ctx context.Context) error {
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

// checkDuplicates rejects duplicate entries, whose precedence would be ambiguous.
func (c *validator) checkDuplicates() {
	p := c.preseed
	checkSectionDuplicates(c, "storage_pools", p.StoragePools, func(e api.StoragePoolsPost) string { return strconv.Quote(e.Name) })
	checkSectionDuplicates(c, "networks", p.Networks, func(e Network) string { return qualifiedName(e.Name, e.Project) })
	checkSectionDuplicates(c, "projects", p.Projects, func(e api.ProjectsPost) string { return strconv.Quote(e.Name) })
	checkSectionDuplicates(c, "profiles", p.Profiles, func(e Profile) string { return qualifiedName(e.Name, e.Project) })
	checkSectionDuplicates(c, "cluster_groups", p.ClusterGroups, func(e api.ClusterGroupsPost) string { return strconv.Quote(e.Name) })
	checkSectionDuplicates(c, "certificates", p.Certificates, fingerprintOf)
	checkSectionDuplicates(c, "storage_volumes", p.StorageVolumes, func(e Volume) string { return qualifiedName(e.Name, e.Project) + " on " + strconv.Quote(e.Pool) })
}

func checkSectionDuplicates[T any](c *validator, section string, entries []T, what func(T) string) {
	count := map[string]int{}
	for i, e := range entries {
		count[what(e)]++
		if count[what(e)] == 2 {
			c.locate(section, i)
			c.addProblem(api.BadRequest, "merge them into one entry", "%s: %s is listed more than once", section, what(e))
		}
	}
}

func qualifiedName(name, project string) string {
	if project == "" || project == api.DefaultProject {
		return strconv.Quote(name)
	}
	return fmt.Sprintf("%q in project %q", name, project)
}

func (c *validator) checkName(section string, i int, name string) {
	c.locate(section, i, "name")
	if err := api.ValidateName(name); err != nil {
		c.addProblem(api.NameInvalid, "choose another name", "%s: %q: %v", section, name, err)
	}
}

func (c *validator) checkPools() {
	for i, pool := range c.preseed.StoragePools {
		current, exists := c.pools[pool.Name]
		c.checkName("storage_pools", i, pool.Name)
		c.locate("storage_pools", i, "driver")
		switch {
		case !supportsDriver(c.server, pool.Driver) && c.checkSpelling("storage_pools: the driver", pool.Driver, cli.StorageDrivers(c.server)...):
		case exists && pool.Driver != "" && current.Driver != pool.Driver:
			c.addProblem(api.Conflict, "choose another name, or omit the driver", "storage_pools: Storage pool %q is of type %q instead of %q", pool.Name, current.Driver, pool.Driver)
		case !exists && pool.Driver == "":
			c.addProblem(api.BadRequest, "use one of "+strings.Join(cli.StorageDrivers(c.server), ", "), "storage_pools: %q has no driver", pool.Name)
		case pool.Driver != "" && !supportsDriver(c.server, pool.Driver):
			c.addProblem(api.DriverUnavailable, fmt.Sprintf("use one of %s, or install the tools that %s requires", strings.Join(cli.StorageDrivers(c.server), ", "), pool.Driver),
				"storage_pools: the driver %q of %q isn't available on this host", pool.Driver, pool.Name)
		}
	}
}

func (c *validator) checkProjects() {
	for i, project := range c.preseed.Projects {
		c.checkName("projects", i, project.Name)
	}
}

// hasProject reports whether an entry's project exists or will be created, and adds a problem if not.
func (c *validator) hasProject(section string, i int, name, project string) bool {
	if project == "" || project == api.DefaultProject {
		return true
	}
	_, ok := c.projects[project]
	if !ok {
		c.locate(section, i, "project")
		c.addProblem(api.NotFound, "add it to the section projects", "%s: the project %q of %q doesn't exist", section, project, name)
	}
	return ok
}

// networkProject returns the project whose networks a project uses.
func (c *validator) networkProject(project string) string {
	if own, _ := api.ParseBool(c.projects[project].Config["features.networks"]); own {
		return project
	}
	return api.DefaultProject
}

// managedNetworks returns the managed networks of a project, by name.
func (c *validator) managedNetworks(ctx context.Context, owner string) (map[string]api.Network, error) {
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

func (c *validator) checkNetworks(ctx context.Context) error {
	for i, n := range c.preseed.Networks {
		c.checkName("networks", i, n.Name)
		if !c.hasProject("networks", i, n.Name, n.Project) {
			continue
		}
		c.locate("networks", i, "type")
		if c.checkSpelling("networks: the type", n.Type, networkTypes...) {
			continue
		}
		found, err := c.managedNetworks(ctx, c.networkProject(n.Project))
		if err != nil {
			return err
		}
		if current, exists := found[n.Name]; exists && n.Type != "" && current.Type != n.Type {
			c.addProblem(api.Conflict, "choose another name, or omit the type", "networks: Network %q is of type %q instead of %q", n.Name, current.Type, n.Type)
		}
	}
	return nil
}

func (c *validator) checkVolumes() {
	for i, v := range c.preseed.StorageVolumes {
		c.checkName("storage_volumes", i, v.Name)
		c.hasProject("storage_volumes", i, v.Name, v.Project)
		c.locate("storage_volumes", i, "pool")
		c.hasPool(fmt.Sprintf("storage_volumes: the storage pool %q of %q", v.Pool, v.Name), v.Pool)
		c.locate("storage_volumes", i, "content_type")
		c.checkSpelling("storage_volumes: the content type", v.ContentType, api.VolumeFilesystem, api.VolumeBlock, "iso")
		if v.Type != "" && v.Type != api.VolumeCustom {
			c.locate("storage_volumes", i, "type")
			c.addProblem(api.BadRequest, "use "+api.VolumeCustom, "storage_volumes: %q cannot have the type %q", v.Name, v.Type)
		}
	}
}

// networkTypes are the network types of Incus. The server reports whether it supports one.
var networkTypes = []string{"bridge", "macvlan", "ovn", "physical", "sriov"}

// hasPool adds a problem if the pool neither exists nor is in the preseed. what describes the reference to it.
func (c *validator) hasPool(what, name string) {
	_, exists := c.pools[name]
	if !exists && !slices.ContainsFunc(c.preseed.StoragePools, func(p api.StoragePoolsPost) bool { return p.Name == name }) {
		c.addProblem(api.NotFound, "add it to the section storage_pools", "%s doesn't exist", what)
	}
}

func (c *validator) checkProfiles(ctx context.Context) error {
	for i, profile := range c.preseed.Profiles {
		c.checkName("profiles", i, profile.Name)
		known := c.hasProject("profiles", i, profile.Name, profile.Project)
		for _, name := range slices.Sorted(maps.Keys(profile.Devices)) {
			dev := profile.Devices[name]
			c.locate("profiles", i, "devices", name, "type")
			c.checkSpelling("profiles: for device "+strconv.Quote(name)+", the type", dev["type"], device.Types()...)
			if pool := deviceOption(dev, "disk", "pool"); pool != "" {
				c.locate("profiles", i, "devices", name, "pool")
				c.hasPool(fmt.Sprintf("profiles: the storage pool %q of device %q of %q", pool, name, profile.Name), pool)
			}
			network := deviceOption(dev, "nic", "network")
			if network == "" || !known {
				continue
			}
			ok, err := c.hasNetwork(ctx, c.networkProject(profile.Project), network)
			if err != nil {
				return err
			}
			if !ok {
				c.locate("profiles", i, "devices", name, "network")
				c.addProblem(api.NotFound, "add it to the section networks", "profiles: the network %q of device %q of %q doesn't exist", network, name, profile.Name)
			}
		}
	}
	return nil
}

// hasNetwork reports whether the project has a managed network of that name, or will have it.
func (c *validator) hasNetwork(ctx context.Context, owner, name string) (bool, error) {
	if slices.ContainsFunc(c.preseed.Networks, func(n Network) bool {
		return n.Name == name && c.networkProject(cmp.Or(n.Project, api.DefaultProject)) == owner
	}) {
		return true, nil
	}
	found, err := c.managedNetworks(ctx, owner)
	_, ok := found[name]
	return ok, err
}

// checkGroups rejects unknown group members. A bootstrapping server is its cluster's only member.
func (c *validator) checkGroups(ctx context.Context, clustered bool) error {
	if len(c.preseed.ClusterGroups) == 0 {
		return nil
	}
	var members []string
	switch {
	case clustered:
		names, err := cli.MemberNames(ctx, c.client, nil)
		if err != nil {
			return err
		}
		members = names
	case c.preseed.bootstraps():
		members = []string{c.preseed.Cluster.ServerName}
	default:
		c.locate("cluster_groups")
		c.addProblem(api.NotClustered, api.NotClustered.Hint(), "cluster_groups: this server is not a cluster member")
		return nil
	}
	for i, group := range c.preseed.ClusterGroups {
		c.checkName("cluster_groups", i, group.Name)
		c.locate("cluster_groups", i, "members")
		for _, name := range group.Members {
			if !slices.Contains(members, name) {
				c.addProblem(api.MemberNotFound, "omit it, and add it after it has joined: incus cluster group add "+name+" "+group.Name,
					"cluster_groups: the cluster has no member %q, which is to be in %q", name, group.Name)
			}
		}
	}
	return nil
}
