package instance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// copyFlags are the flags of "incus copy".
type copyFlags struct {
	killAfter                   *int
	config, devices, profiles   []string
	noProfiles, ephemeral       bool
	target, project, pool, mode string
	instanceOnly, stateless     bool
	inconsistent, shareVolumes  bool
	refresh, excludeOlder       bool
}

func copyCommand(a *cli.App) *cobra.Command {
	var f copyFlags
	cmd := &cobra.Command{
		Use: "copy [<remote>:]<source>[/<snapshot>] [[<remote>:]<destination>]", Aliases: []string{"cp"}, Short: "Copy an instance",
		Long: "Copy an instance.\n\n" +
			"The copy is created stopped. It has the files, configuration, devices and snapshots of the source, and\n" +
			"new MAC addresses. Within a cluster, each volume that the source has attached for writing is copied at the\n" +
			"same moment, as DESTINATION-VOLUME. The disks of profiles stay shared. --device NAME,source=VOLUME attaches\n" +
			"an existing volume instead, and --device NAME,type=none removes a device.",
		Example: "  incus copy web1 web2\n  incus copy web1/snap0 web2\n  incus copy web1 prod:\n  incus copy web1 web2 --target server2 --storage fast\n" +
			"  incus copy web1 web2 -c limits.memory=1GiB -d root,size=20GiB",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return copyInstance(cmd.Context(), a, args[0], cli.Arg(args, 1), f)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&f.config, "config", "c", nil, "Set a configuration key as `KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.devices, "device", "d", nil, "Set a device key as `DEVICE,KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.profiles, "profile", "p", nil, "Apply `PROFILE` instead of the source's profiles (repeatable)")
	flags.BoolVar(&f.noProfiles, "no-profiles", false, "Apply no profiles")
	flags.BoolVarP(&f.ephemeral, "ephemeral", "e", false, "Delete the copy when it stops")
	flags.StringVarP(&f.pool, "storage", "s", "", "Create the instance in the storage `POOL`")
	flags.StringVar(&f.target, "target", "", "Place the instance on the cluster `MEMBER`, or on a member of @GROUP")
	flags.StringVar(&f.project, "target-project", "", "Create the copy in `PROJECT`")
	flags.BoolVar(&f.instanceOnly, "instance-only", false, "Copy the instance without its snapshots")
	flags.BoolVar(&f.shareVolumes, "share-volumes", false, "Attach the volumes of the source to the copy, so that both write to them")
	flags.BoolVar(&f.stateless, "stateless", false, "Copy a running instance without its runtime state (always the case)")
	flags.BoolVar(&f.inconsistent, "allow-inconsistent", false, "Allow a running instance to modify its files during the copy")
	flags.BoolVar(&f.refresh, "refresh", false, "Update an existing copy")
	flags.BoolVar(&f.excludeOlder, "refresh-exclude-older", false, "Skip snapshots older than the latest snapshot of the copy")
	flags.StringVar(&f.mode, "mode", "pull", "Transfer `MODE`: pull, push or relay (applies only between clusters)")
	a.CompleteConfigFlag(cmd, "instance")
	cli.MustCompleteFlag(cmd, "target", a.CompleteMembers(cli.AnyPosition))
	return cmd
}

// copyInstance copies the instance source. In destination, both remote and name are optional.
func copyInstance(ctx context.Context, a *cli.App, source, destination string, f copyFlags) error {
	copied, err := copyName(a, source, destination, f)
	if err != nil {
		return err
	}
	if isOtherRemote(a, source, destination) {
		return copyToRemote(ctx, a, source, destination, copied, f)
	}
	c, name, err := a.Connect(source)
	if err != nil {
		return err
	}
	to := c
	if f.project != "" {
		to = c.WithProject(f.project)
	}
	if f.target != "" {
		server, _, err := c.Server(ctx)
		if err != nil {
			return err
		}
		if !server.Environment.ServerClustered {
			return api.Errorf(api.BadRequest, "To use --target, the destination remote must be a cluster")
		}
	}
	post, err := copyRequest(ctx, c, name)
	if err != nil {
		return err
	}
	post.Name = copied
	if err := applyCopyFlags(ctx, to, &post.InstancePut, f); err != nil {
		return err
	}
	post.Source = f.sourceOptions(post.Devices)
	post.Source.Type, post.Source.Source = "copy", name
	if to.InProject() != c.InProject() {
		post.Source.Project = c.InProject()
	}
	return copyOrRefresh(ctx, a, to, &post, f, func() error {
		op, err := to.WithTarget(f.target).CreateInstance(ctx, post)
		if err == nil {
			_, err = a.WaitOrCancel(ctx, to, op, "Transferring instance")
		}
		return err
	})
}

// sourceOptions returns the options of the request for a copy with these devices. A disk whose source a flag names is attached as it is.
func (f copyFlags) sourceOptions(devices map[string]api.ConfigMap) api.InstanceSource {
	s := api.InstanceSource{
		InstanceOnly: f.instanceOnly, AllowInconsistent: f.inconsistent, Refresh: f.refresh, RefreshExcludeOlder: f.excludeOlder,
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if isVolumeDisk(devices[name]) && (f.shareVolumes || setsKey(f.devices, name+",source")) {
			s.SharedDisks = append(s.SharedDisks, name)
		}
	}
	return s
}

func isVolumeDisk(device api.ConfigMap) bool {
	return device["type"] == "disk" && device["pool"] != "" && device["path"] != "/"
}

// setsKey reports whether a key is among KEY=VALUE pairs.
func setsKey(pairs []string, key string) bool {
	return slices.ContainsFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, key+"=") })
}

// copyRequest returns a request with the settings of an instance, or of INSTANCE/SNAPSHOT.
func copyRequest(ctx context.Context, c *client.Client, source string) (api.InstancesPost, error) {
	name, snapshot, isSnapshot := strings.Cut(source, "/")
	if !isSnapshot {
		instance, _, err := c.Instance(ctx, name)
		if err != nil {
			return api.InstancesPost{}, err
		}
		return api.InstancesPost{InstancePut: instance.InstancePut, Type: instance.Type}, nil
	}
	s, _, err := c.InstanceSnapshot(ctx, name, snapshot)
	if err != nil {
		return api.InstancesPost{}, err
	}
	return api.InstancesPost{InstancePut: api.InstancePut{Architecture: s.Architecture, Config: s.Config, Devices: s.Devices, Profiles: s.Profiles, Description: s.Description}}, nil
}

// rootDiskName returns the name of the root disk, or "".
func rootDiskName(devices map[string]api.ConfigMap) string {
	for name, device := range devices {
		if device["type"] == "disk" && device["path"] == "/" {
			return name
		}
	}
	return ""
}

// copyName returns the name of the copy. It rejects unsupported copies before any request is sent.
func copyName(a *cli.App, source, destination string, f copyFlags) (string, error) {
	_, name, err := a.ParseRemote(source)
	if err != nil {
		return "", err
	}
	_, copied, err := a.ParseRemote(destination)
	if err != nil {
		return "", err
	}
	instance, _, isSnapshot := strings.Cut(name, "/")
	if copied == "" && destination != "" && (f.target == "" || isOtherRemote(a, source, destination)) {
		copied = instance
	}
	switch {
	case name == "":
		return "", api.Errorf(api.BadRequest, "You must specify a source instance name").WithHint("see incus list")
	case f.refresh && f.noProfiles:
		return "", errors.New("--no-profiles cannot be used with --refresh")
	case copied == "":
		return "", api.Errorf(api.BadRequest, "You must specify a destination instance name").WithHint("incus copy %s NAME", source)
	case isSnapshot && f.instanceOnly:
		return "", errors.New("--instance-only can't be passed when the source is a snapshot")
	case isSnapshot && f.refresh:
		return "", errors.New("--refresh can only be used with instances")
	}
	return copied, nil
}

// applyCopyFlags turns the configuration of the source into that of the copy. to is a client for the target project.
func applyCopyFlags(ctx context.Context, to *client.Client, put *api.InstancePut, f copyFlags) error {
	if put.Config == nil {
		put.Config = api.ConfigMap{}
	}
	if put.Devices == nil {
		put.Devices = map[string]api.ConfigMap{}
	}
	maps.DeleteFunc(put.Config, func(key, _ string) bool {
		return strings.HasPrefix(key, "volatile.") && key != "volatile.base_image"
	})
	values, err := cli.ParseKeyValues(f.config)
	if err != nil {
		return err
	}
	maps.Copy(put.Config, values)
	put.Ephemeral = f.ephemeral
	switch {
	case f.noProfiles:
		put.Profiles = []string{}
	case f.profiles != nil:
		put.Profiles = f.profiles
	}
	if err := overrideDevices(ctx, to, put, f.devices); err != nil {
		return err
	}
	if f.pool != "" {
		root := cmp.Or(rootDiskName(put.Devices), "root")
		if put.Devices[root] == nil {
			put.Devices[root] = api.ConfigMap{"type": "disk", "path": "/"}
		}
		put.Devices[root]["pool"] = f.pool
	}
	return nil
}
