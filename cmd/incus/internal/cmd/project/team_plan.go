package project

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/textfmt"
)

// maxNetworkName is the longest name of a network interface.
const maxNetworkName = 15

// plan checks the request, and decides the settings of all objects. It changes nothing.
func (t *team) plan(ctx context.Context) error {
	if err := t.checkNames(ctx); err != nil {
		return err
	}
	server, _, err := t.admin.Server(ctx)
	if err != nil {
		return err
	}
	clustered := server.Environment.ServerClustered
	if !clustered && server.Config["core.https_address"] == "" {
		return api.Errorf(api.NoAddress, "The server isn't listening on the network, so a team could not connect").
			WithHint("run: incus config set core.https_address=:8443")
	}
	driver, err := t.choosePool(ctx)
	if err != nil {
		return err
	}
	hosts, err := inspectHosts(ctx, t.admin, t.pool, clustered)
	if err != nil {
		return err
	}
	if err := t.planProject(driver, hosts.poolSize); err != nil {
		return err
	}
	if err := t.warnOfOverbooking(ctx, hosts.poolSize); err != nil {
		return err
	}
	t.acl = teamACL(t.name)
	t.networkConfig = api.ConfigMap{"security.isolated": "true", "security.acls": t.network}
	if clustered {
		t.networkConfig["bridge.mode"] = "overlay"
	}
	return nil
}

func (t *team) checkNames(ctx context.Context) error {
	if err := api.ValidateName(t.name); err != nil {
		return err
	}
	if len(t.network) > maxNetworkName {
		return api.Errorf(api.NameInvalid, "The network name %q is longer than %d characters", t.network, maxNetworkName).
			WithHint("choose a shorter one with --network")
	}
	_, _, projectErr := t.admin.Project(ctx, t.name)
	_, _, networkErr := t.admin.Network(ctx, t.network)
	_, _, aclErr := t.admin.NetworkACLs().Get(ctx, t.network)
	switch {
	case projectErr == nil:
		return api.Errorf(api.Conflict, "Project %q already exists", t.name).
			WithHint("choose another name; for a further token, run: incus config trust add NAME --restricted --projects %s", t.name)
	case networkErr == nil || aclErr == nil:
		return api.Errorf(api.Conflict, "A network or network ACL named %q already exists", t.network).
			WithHint("choose another name with --network, or delete what a former team has left: incus project delete-team NAME")
	}
	for _, err := range []error{projectErr, networkErr, aclErr} {
		if !errors.Is(err, api.NotFound) {
			return err
		}
	}
	return nil
}

// choosePool defaults to the pool of the default profile, or else to the only pool.
func (t *team) choosePool(ctx context.Context) (driver string, err error) {
	pools, err := t.admin.StoragePools(ctx)
	if err != nil {
		return "", err
	}
	profile, _, err := t.admin.Profile(ctx, api.DefaultProfile)
	if err != nil {
		return "", err
	}
	for _, device := range profile.Devices {
		if t.pool == "" && device["type"] == "disk" && device["path"] == "/" {
			t.pool = device["pool"]
		}
	}
	if t.pool == "" && len(pools) == 1 {
		t.pool = pools[0].Name
	}
	const hint = "choose a pool of incus storage list with --storage"
	n := slices.IndexFunc(pools, func(p api.StoragePool) bool { return p.Name == t.pool })
	switch {
	case t.pool == "":
		return "", api.Errorf(api.BadRequest, "The default profile names no storage pool").WithHint(hint)
	case n < 0:
		return "", api.Errorf(api.NotFound, "Storage pool %q not found", t.pool).WithHint(hint)
	}
	return pools[n].Driver, nil
}

// planProject decides the keys of the project, and a profile that fits into its limits.
func (t *team) planProject(driver string, poolSize int64) error {
	overrides, err := cli.ParseKeyValues(t.pairs)
	if err != nil {
		return err
	}
	fixed := api.ConfigMap{
		"restricted": "true", "restricted.networks.access": t.network, "restricted.networks.filtering": "true",
		"features.profiles": "true", "features.images": "true", "features.storage.volumes": "true",
	}
	for _, key := range slices.Sorted(maps.Keys(fixed)) {
		if value, ok := overrides[key]; ok && value != fixed[key] {
			return api.Errorf(api.BadRequest, "A team needs %s=%s", key, fixed[key]).
				WithHint("omit that key, or use incus project create")
		}
	}
	t.config = api.ConfigMap{
		"limits.cpu": "8", "limits.memory": "8GiB", "limits.disk": wholeMiB(min(100<<30, poolSize/2)), "limits.processes": "16000",
		"restricted.snapshots": "allow", "restricted.storage-pools.access": t.pool, "restricted.containers.privilege": "isolated",
	}
	maps.Copy(t.config, overrides)
	maps.Copy(t.config, fixed)
	maps.DeleteFunc(t.config, func(_, value string) bool { return value == "" })
	t.profile = api.ProfilePut{
		Description: "Default profile of team " + t.name,
		Config: api.ConfigMap{
			"limits.cpu":              "1",
			"limits.memory":           wholeMiB(t.share("limits.memory", 1<<30)),
			"limits.processes":        strconv.FormatInt(t.share("limits.processes", 2000), 10),
			"security.idmap.isolated": "true",
		},
		Devices: map[string]api.ConfigMap{
			"root": {"type": "disk", "path": "/", "pool": t.pool, "size": wholeMiB(t.rootSize())},
			"eth0": {"type": "nic", "name": "eth0", "network": t.network},
		},
	}
	if driver == "dir" {
		return t.omitRootSize()
	}
	return nil
}

// warnOfOverbooking warns if the disk limits of the pool's teams exceed its size. All of their containers may be on one member.
func (t *team) warnOfOverbooking(ctx context.Context, poolSize int64) error {
	projects, err := t.admin.Projects(ctx)
	if err != nil {
		return err
	}
	limitOf := func(config api.ConfigMap) int64 {
		limit, _ := api.ParseSize(config["limits.disk"]) // the server reports an invalid value
		return limit
	}
	granted := limitOf(t.config)
	for _, p := range projects {
		if p.Config["restricted.storage-pools.access"] == t.pool {
			granted += limitOf(p.Config)
		}
	}
	if granted > poolSize {
		t.app.Warnf("the teams may use %s of the pool %s together, which has only %s on one server; enlarge it, or lower limits.disk",
			wholeMiB(granted), t.pool, wholeMiB(poolSize))
	}
	return nil
}

// omitRootSize adapts the plan to a pool that cannot limit sizes, which suits only a team without a disk limit.
func (t *team) omitRootSize() error {
	if t.config["limits.disk"]+t.config["limits.disk.pool."+t.pool] != "" {
		return api.Errorf(api.BadRequest, "The dir pool %q cannot enforce the team's disk limit", t.pool).
			WithHint("choose a btrfs, lvm or zfs pool with --storage, or create one: incus storage create NAME btrfs")
	}
	delete(t.profile.Devices["root"], "size")
	return nil
}

// share returns the amount of a resource for one container: the usual one, but at most a quarter of the project's limit.
func (t *team) share(key string, usual int64) int64 {
	limit, err := api.ParseSize(t.config[key])
	if err != nil || limit == 0 { // the server reports an invalid value
		return usual
	}
	return min(usual, max(1, limit/4))
}

// rootSize returns the size of a root disk: an eighth of the limit, unless that is very small. While a container with one volume is
// updated, its new root disk and the snapshots count too.
func (t *team) rootSize() int64 {
	return max(t.share("limits.disk", 1<<30), t.share("limits.disk", 20<<30)/2)
}

// wholeMiB rounds a size down to whole MiB, but not to zero, and formats it.
func wholeMiB(size int64) string { return textfmt.ExactSize(uint64(max(1, size>>20)) << 20) }

// formatLimits returns the keys limits.*, each after a comma.
func formatLimits(config api.ConfigMap) (text string) {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if strings.HasPrefix(key, "limits.") {
			text += ", " + key + "=" + config[key]
		}
	}
	return text
}
