package instance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/image"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/instanceops"
)

// createFlags are the flags of "incus create" and "incus launch".
type createFlags struct {
	config, devices, profiles         []string
	volumes, files, ports, command    []string
	environmentFile, volumeSize       string
	network, pool                     string
	instanceType, target, description string
	console                           string
	empty, ephemeral                  bool
	noProfiles, vm                    bool
}

func (f *createFlags) register(a *cli.App, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVarP(&f.config, "config", "c", nil, "Set a configuration key as `KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.devices, "device", "d", nil, "Set a device key as `DEVICE,KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&f.profiles, "profile", "p", nil, "Apply `PROFILE` (repeatable)")
	flags.BoolVar(&f.noProfiles, "no-profiles", false, "Apply no profiles")
	flags.StringVar(&f.environmentFile, "environment-file", "", "Read environment variables from `FILE`, one KEY=VALUE per line")
	flags.StringArrayVar(&f.volumes, "volume", nil, "Attach a volume as `[POOL/]VOLUME:PATH[:ro]`, and create it if necessary (repeatable)")
	addVolumeSizeFlag(cmd, &f.volumeSize)
	flags.StringArrayVar(&f.files, "file", nil, "Copy a local file or directory into a volume, and mount it as `SOURCE:PATH` (repeatable)")
	flags.StringArrayVar(&f.ports, "publish", nil, "Publish a port as `[ADDRESS:]PORT:TARGET[/udp]` (repeatable)")
	flags.StringVarP(&f.network, "network", "n", "", "Attach the instance to `NETWORK`")
	flags.StringVarP(&f.pool, "storage", "s", "", "Create the instance in the storage `POOL`")
	flags.StringVarP(&f.instanceType, "type", "t", "", "Instance `TYPE`, such as c2-m4 for 2 CPUs and 4 GiB of memory")
	flags.StringVar(&f.target, "target", "", "Place the instance on the cluster `MEMBER`, or on a member of @GROUP")
	flags.StringVar(&f.description, "description", "", "Set the description to `TEXT`")
	flags.BoolVar(&f.empty, "empty", false, "Use an empty root file system, from which the instance cannot start")
	flags.BoolVarP(&f.ephemeral, "ephemeral", "e", false, "Delete the instance when it stops")
	flags.BoolVar(&f.vm, "vm", false, "Create a virtual machine (not supported)")
	cli.MustCompleteFlag(cmd, "target", a.CompleteMembers(cli.AnyPosition))
	cli.MustCompleteFlag(cmd, "network", a.CompleteCollection("networks"))
	a.CompleteConfigFlag(cmd, "instance")
}

const createHelp = "\n\nThe image is an alias or fingerprint on the server, or on an image server, as in images:debian/13.\n" +
	"If the instance name is omitted, the server generates one.\n" +
	"Arguments after -- replace the CMD of an OCI image, and keep its ENTRYPOINT.\n" +
	"On an overlay, --publish with an unused address of the LAN creates or extends a forward, which follows the instance.\n" +
	"If stdin is not a terminal, the configuration, devices and profiles are read from it as YAML."

func createCommand(a *cli.App) *cobra.Command {
	cmd := newInstanceCommand(a, "create", "Create an instance", "Creating", false)
	cmd.Aliases = []string{"init"}
	return cmd
}

func launchCommand(a *cli.App) *cobra.Command {
	return newInstanceCommand(a, "launch", "Create and start an instance", "Launching", true)
}

func newInstanceCommand(a *cli.App, verb, short, progressVerb string, start bool) *cobra.Command {
	var flags createFlags
	cmd := &cobra.Command{
		Use: verb + " ([<remote>:]<image> | --empty) [[<remote>:]<name>] [-- <argument>...]", Short: short, Long: short + "." + createHelp,
		Example: "  incus " + verb + " images:debian/13 web1\n  incus " + verb + " debian/13 web1 -c limits.memory=1GiB -d root,size=10GiB\n" +
			"  incus " + verb + " debian/13 web1 < web.yaml\n" +
			"  incus " + verb + " docker:redis:8 cache --volume cache-data:/data -- --appendonly yes",
		ValidArgsFunction: cli.CompleteInOrder(image.CompleteSource(a)),
		Args: func(cmd *cobra.Command, args []string) error {
			args, _ = cutCommand(cmd, args)
			if slices.ContainsFunc(flags.profiles, publishSyntax.MatchString) {
				return api.Errorf(api.BadRequest, "The flag -p means --profile").WithHint("to publish a port, use --publish")
			}
			if cmd.Flags().Changed("verbose") && slices.ContainsFunc(args, volumeSyntax.MatchString) {
				return api.Errorf(api.BadRequest, "The flag -v means --verbose, and takes no value").WithHint("to attach a volume, use --volume")
			}
			if flags.ephemeral && slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "=") }) {
				return api.Errorf(api.BadRequest, "The flag -e means --ephemeral, and takes no value").
					WithHint("to set a variable: -c environment.NAME=VALUE")
			}
			return cli.ArgsRange(0, 2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			args, flags.command = cutCommand(cmd, args)
			imageRef := ""
			if !flags.empty {
				if len(args) == 0 {
					err := api.Errorf(api.BadRequest, "Missing image name").WithHint("usage: %s", cmd.UseLine())
					if cmd.CalledAs() == "init" {
						err = err.WithHint("to initialize this server: incus admin init")
					}
					return err
				}
				imageRef, args = args[0], args[1:]
			}
			if err := cli.ArgsRange(0, 1)(cmd, args); err != nil {
				return err
			}
			return newInstance(cmd.Context(), a, imageRef, cli.Arg(args, 0), progressVerb, start, flags)
		},
	}
	flags.register(a, cmd)
	if start {
		addConsoleFlag(cmd, &flags.console)
	}
	return cmd
}

// cutCommand separates the arguments that follow "--". Before the image, "--" merely ends the flags.
func cutCommand(cmd *cobra.Command, args []string) (own, command []string) {
	if dash := cmd.ArgsLenAtDash(); dash > 0 {
		return args[:dash], args[dash:]
	}
	return args, nil
}

// newInstance creates an instance. imageRef is empty for an empty instance, and arg holds the optional remote and name.
func newInstance(ctx context.Context, a *cli.App, imageRef, arg, progressVerb string, start bool, flags createFlags) error {
	c, name, err := a.Connect(arg)
	if err != nil {
		return err
	}
	if flags.console != "" {
		if err := requireTerminal(a); err != nil {
			return err
		}
	}
	put, err := cli.ReadObject[api.InstancePut](a)
	if err != nil {
		return err
	}
	if name == "" {
		a.Infof("%s the instance", progressVerb)
	} else {
		a.Infof("%s %s", progressVerb, name)
	}
	post := api.InstancesPost{InstancePut: put, Name: name, Type: api.InstanceContainer, InstanceType: flags.instanceType}
	post.Terminal = flags.console != ""
	if flags.vm {
		post.Type = "virtual-machine"
	}
	if err := applyCreateFlags(ctx, a, c, &post.InstancePut, flags); err != nil {
		return err
	}
	service, err := applyDeviceFlags(ctx, a, c, &post, flags)
	if err != nil {
		return err
	}
	if err := omitSetuidOption(ctx, a, c, post.Devices, flags.volumes); err != nil {
		return err
	}
	post.Start = start && len(service.files) == 0
	sources, err := image.InstanceSources(ctx, a, c, arg, imageRef, post.Type)
	if err != nil {
		return err
	}
	var op *api.Operation
	createFrom := func(source api.InstanceSource) (err error) {
		post.Source = source
		if op, err = c.WithTarget(flags.target).CreateInstance(ctx, post); err == nil {
			_, err = a.Wait(ctx, c, op, "Retrieving image")
		}
		return err
	}
	if err := trySources(sources, createFrom); err != nil {
		return err
	}
	if name == "" {
		name = client.InstanceOf(op)
		fmt.Fprintf(a.Stdout, "Instance name is: %s\n", name) // even with --quiet: the name is generated
	}
	if len(service.files) > 0 {
		if err := service.provideFiles(ctx, a, c, name, post.NewVolumes); err != nil {
			return err
		}
	}
	for _, address := range service.newForwards {
		a.Infof("Network forward %s created", address)
	}
	reportNewVolumes(ctx, a, c, post.NewVolumes)
	if start && !post.Start {
		if err := instanceops.SetState(ctx, a, c, name, api.InstanceStatePut{Action: "start"}); err != nil {
			return err
		}
	}
	instance, _, err := c.Instance(ctx, name)
	if err == nil {
		warnIfNoNetwork(a, instance)
		warnOfDeniedSetuid(a, arg, instance)
		warnAboutFailover(ctx, a, c, instance, service.proxied)
		warnAboutApplication(a, arg, instance, warnOfKeptVolumes(ctx, a, c, instance))
	}
	if err == nil && start {
		instanceops.WarnOfSecondWriter(ctx, a, c, arg, instance)
	}
	if err == nil && flags.console != "" {
		err = attachConsole(ctx, a, c, name, api.InstanceConsolePost{Type: flags.console}, true)
	}
	if errors.Is(err, api.NotFound) && start && post.Ephemeral {
		a.Noticef("%s has already exited, and was deleted with its log.\nHint: to see its output, launch it without --ephemeral", name)
		return nil
	}
	return err
}

// trySources calls use for each source until one does not fail with api.Unavailable.
func trySources(sources []api.InstanceSource, use func(api.InstanceSource) error) (err error) {
	for _, source := range sources {
		if err = use(source); !errors.Is(err, api.Unavailable) {
			break
		}
	}
	return err
}

// warnIfNoNetwork warns if an instance has no NIC, which is rarely intended.
func warnIfNoNetwork(a *cli.App, instance *api.Instance) {
	for _, device := range instance.ExpandedDevices {
		if device["type"] == "nic" {
			return
		}
	}
	a.Noticef("The instance you are starting doesn't have any network attached to it.\n"+
		"Hint: add one: incus config device add %s eth0 nic network=NETWORK", instance.Name)
}

// applyCreateFlags applies the flags to the configuration of a new instance.
func applyCreateFlags(ctx context.Context, a *cli.App, c *client.Client, put *api.InstancePut, flags createFlags) error {
	if put.Config == nil {
		put.Config = api.ConfigMap{}
	}
	if put.Devices == nil {
		put.Devices = map[string]api.ConfigMap{}
	}
	if flags.environmentFile != "" {
		variables, err := a.ReadEnvironmentFile(flags.environmentFile)
		if err != nil {
			return err
		}
		for key, value := range variables {
			put.Config["environment."+key] = value
		}
	}
	values, err := cli.ParseKeyValues(flags.config)
	if err != nil {
		return err
	}
	maps.Copy(put.Config, values)
	if err := applyProgramFlags(ctx, a, c, put.Config, flags.command); err != nil {
		return err
	}
	put.Ephemeral = put.Ephemeral || flags.ephemeral
	if flags.description != "" {
		put.Description = flags.description
	}
	switch {
	case flags.noProfiles:
		put.Profiles = []string{}
	case flags.profiles != nil:
		put.Profiles = flags.profiles
	}
	if flags.network != "" {
		network, _, err := c.Network(ctx, flags.network)
		if err != nil {
			return fmt.Errorf("Failed loading network %q: %w", flags.network, err)
		}
		put.Devices["eth0"] = device.NIC(network)
		put.Devices["eth0"]["name"] = "eth0"
	}
	if flags.pool != "" {
		if _, _, err := c.StoragePool(ctx, flags.pool); err != nil {
			return fmt.Errorf("Failed loading storage pool %q: %w", flags.pool, err)
		}
		put.Devices["root"] = api.ConfigMap{"type": "disk", "path": "/", "pool": flags.pool}
	}
	return overrideDevices(ctx, c, put, flags.devices)
}

// overrideDevices applies DEVICE,KEY=VALUE overrides. A profile device is copied first, because a local device replaces
// it entirely.
func overrideDevices(ctx context.Context, c *client.Client, put *api.InstancePut, pairs []string) error {
	var inherited map[string]api.ConfigMap
	for _, pair := range pairs {
		name, text, _ := strings.Cut(pair, ",")
		key, value, isPair := strings.Cut(text, "=")
		if !isPair || name == "" || key == "" {
			return api.Errorf(api.BadRequest, "Invalid device setting %q", pair).WithHint("use DEVICE,KEY=VALUE: root,size=10GiB")
		}
		if put.Devices[name] == nil {
			if inherited == nil {
				var err error
				if inherited, err = profileDevices(ctx, c, put.Profiles); err != nil {
					return err
				}
			}
			if inherited[name] == nil && key == "type" && value != "none" { // a new device, whose other options follow
				inherited[name] = api.ConfigMap{}
			}
			if inherited[name] == nil {
				return fmt.Errorf("Cannot override config for device %q: Device not found in profile devices", name)
			}
			put.Devices[name] = maps.Clone(inherited[name])
		}
		if key == "type" && value == "none" { // that type has none of the former options
			put.Devices[name] = api.ConfigMap{}
		}
		put.Devices[name][key] = value
	}
	return nil
}

// profileDevices returns the devices inherited from profiles. nil selects the default profile.
func profileDevices(ctx context.Context, c *client.Client, profiles []string) (map[string]api.ConfigMap, error) {
	if profiles == nil {
		profiles = []string{"default"}
	}
	devices := map[string]api.ConfigMap{}
	for _, name := range profiles {
		profile, _, err := c.Profile(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("load profile %q: %w", name, err)
		}
		maps.Copy(devices, profile.Devices)
	}
	return devices, nil
}
