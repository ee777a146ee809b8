// Package device builds the commands that manage the devices of an instance or a profile.
package device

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
	"incusd/cmd/incus/internal/instanceops"
	"incusd/cmd/incus/internal/table"
)

// An Owner is a kind of resource that has devices: an instance or a profile.
type Owner struct {
	app *cli.App
	// path is the command path, such as "profile device". Noun and WithArticle name the owner in help texts.
	path, Noun, WithArticle string
	ExampleName             string // for help texts
	// Names completes the names of existing owners.
	Names cli.ArgCompleter
	read  func(ctx context.Context, c *client.Client, name string) (*deviceSet, error)
}

// A deviceSet holds the devices of one owner.
type deviceSet struct {
	local map[string]api.ConfigMap
	// inherited holds the devices that an instance has from its profiles. They are read-only.
	inherited map[string]api.ConfigMap
	// save writes local back, unless the owner has changed since it was read.
	save func() error
}

// ProfileOwner returns the Owner for profiles.
func ProfileOwner(a *cli.App) *Owner {
	return &Owner{
		app: a, path: "profile device", Noun: "profile", WithArticle: "a profile", ExampleName: "default", Names: cli.NamesIn("profiles"),
		read: func(ctx context.Context, c *client.Client, name string) (*deviceSet, error) {
			profile, etag, err := c.Profile(ctx, name)
			if err != nil {
				return nil, err
			}
			if profile.Devices == nil {
				profile.Devices = map[string]api.ConfigMap{}
			}
			return &deviceSet{local: profile.Devices, save: func() error { return c.UpdateProfile(ctx, name, profile.ProfilePut, etag) }}, nil
		},
	}
}

// Command returns the "device" command, with more as additional subcommands.
func (o *Owner) Command(more ...*cobra.Command) *cobra.Command {
	return cli.NewGroup("device", "Manage the devices of "+o.WithArticle, append(more,
		o.addCommand(), o.listCommand(), o.showCommand(), o.getCommand(), o.setCommand(), o.unsetCommand(), o.removeCommand())...)
}

// subcommand returns a device command that completes owner and device names. rest follows the owner in the usage line.
func (o *Owner) subcommand(verb, rest, short, example string, minArgs, maxArgs int, run cli.Action) *cobra.Command {
	return &cobra.Command{
		Use: strings.TrimRight(verb+" [<remote>:]<"+o.Noun+"> "+rest, " "), Short: short, Args: cli.ArgsRange(minArgs, maxArgs),
		Example:           strings.TrimRight("  incus "+o.path+" "+verb+" "+o.ExampleName+" "+example, " "),
		ValidArgsFunction: o.app.CompleteArgs(o.Names, o.deviceNames),
		RunE:              o.app.Required(o.Noun + " name").Run(run),
	}
}

func (o *Owner) deviceNames(ctx context.Context, c *client.Client, args []string) ([]string, error) {
	devices, err := o.read(ctx, c, args[0])
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(devices.local)), nil
}

// deviceKeys returns the keys of the device that args[1] names.
func (o *Owner) deviceKeys(ctx context.Context, c *client.Client, args []string) ([]string, error) {
	devices, err := o.read(ctx, c, args[0])
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(devices.local[args[1]])), nil
}

// Types returns the device types of the API.
func Types() []string {
	return strings.Fields("disk gpu infiniband nic none pci proxy tpm unix-block unix-char unix-hotplug usb")
}

// update applies change to the devices of the named owner, retrying on conflict.
func (o *Owner) update(ctx context.Context, c *client.Client, name string, change func(*deviceSet) error) error {
	return cli.RetryOnConflict(func() error {
		devices, err := o.read(ctx, c, name)
		if err != nil {
			return err
		}
		if err := change(devices); err != nil {
			return err
		}
		return devices.save()
	})
}

// add adds a device. It rejects a duplicate name.
func (o *Owner) add(ctx context.Context, c *client.Client, owner, name string, device api.ConfigMap) error {
	return o.update(ctx, c, owner, func(devices *deviceSet) error {
		if _, ok := devices.local[name]; ok {
			return o.existsError()
		}
		devices.local[name] = device
		return nil
	})
}

func (o *Owner) existsError() error {
	return api.Errorf(api.Conflict, "The device already exists").WithHint("choose another name, or change it: incus %s set", o.path)
}

// notOwnedError returns the error for a device that is not local. inherited is the message for a profile device.
func (o *Owner) notOwnedError(devices *deviceSet, name, inherited string) error {
	if _, ok := devices.inherited[name]; ok {
		return api.Errorf(api.BadRequest, "%s", inherited).WithHint("incus %s override %s %s KEY=VALUE", o.path, strings.ToUpper(o.Noun), name)
	}
	return notFoundError(name, o.path)
}

// notFoundError returns the error for a missing device. path is the command path for the hint.
func notFoundError(name, path string) error {
	return api.Errorf(api.NotFound, "Device doesn't exist: %s", name).WithHint("see incus %s list", path)
}

func (o *Owner) addCommand() *cobra.Command {
	cmd := o.subcommand("add", "<device> <type> [<key>=<value>...]", "Add a device to "+o.WithArticle, "eth1 nic network=incusbr0", 3, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			device, err := cli.ParseKeyValues(cli.JoinKeyValues(args[2:]))
			if err != nil {
				return err
			}
			device["type"] = args[1]
			err = o.add(ctx, c, name, args[0], device)
			return o.app.ReportSuccess(err, "Device %s added to %s", args[0], name)
		})
	cmd.Aliases = []string{"create"}
	types := func(context.Context, *client.Client, []string) ([]string, error) { return Types(), nil }
	cmd.ValidArgsFunction = o.app.CompleteArgs(o.Names, nil, types)
	return cmd
}

func (o *Owner) listCommand() *cobra.Command {
	cmd := o.subcommand("list", "", "List the devices of "+o.WithArticle, "", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			devices, err := o.deviceNames(ctx, c, []string{name})
			for _, device := range devices {
				fmt.Fprintln(o.app.Stdout, device)
			}
			return err
		})
	cmd.Aliases = []string{"ls"}
	cmd.ValidArgsFunction = o.app.CompleteArgs(o.Names)
	return cmd
}

func (o *Owner) showCommand() *cobra.Command {
	cmd := o.subcommand("show", "", "Show the devices of "+o.WithArticle+" as YAML", "", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			devices, err := o.read(ctx, c, name)
			if err != nil {
				return err
			}
			return table.WriteYAML(o.app.Stdout, devices.local)
		})
	cmd.ValidArgsFunction = o.app.CompleteArgs(o.Names)
	return cmd
}

func (o *Owner) getCommand() *cobra.Command {
	cmd := o.subcommand("get", "<device> <key>", "Get a device configuration value", "eth0 network", 3, 3,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			devices, err := o.read(ctx, c, name)
			if err != nil {
				return err
			}
			device, ok := devices.local[args[0]]
			if !ok {
				device, ok = devices.inherited[args[0]]
			}
			if !ok {
				return notFoundError(args[0], o.path)
			}
			fmt.Fprintln(o.app.Stdout, device[args[1]])
			return nil
		})
	cmd.ValidArgsFunction = o.app.CompleteArgs(o.Names, o.deviceNames, o.deviceKeys)
	return cmd
}

func (o *Owner) setCommand() *cobra.Command {
	cmd := o.subcommand("set", "<device> <key>=<value>...", "Set device configuration keys", "root size=10GiB", 3, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values, err := o.app.ReadKeyValues(args[1:])
			if err != nil {
				return err
			}
			return o.update(ctx, c, name, func(devices *deviceSet) error { return o.setDevice(devices, args[0], values) })
		})
	cmd.Long = "Set device configuration keys.\n\nAn empty value unsets the key. The value - is read from stdin."
	return cmd
}

func (o *Owner) unsetCommand() *cobra.Command {
	cmd := o.subcommand("unset", "<device> <key>", "Unset a device configuration key", "root size", 3, 3,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			return o.update(ctx, c, name, func(devices *deviceSet) error {
				return o.setDevice(devices, args[0], map[string]string{args[1]: ""})
			})
		})
	cmd.ValidArgsFunction = o.app.CompleteArgs(o.Names, o.deviceNames, o.deviceKeys)
	return cmd
}

// setDevice sets keys of a device. An empty value unsets its key.
func (o *Owner) setDevice(devices *deviceSet, name string, values map[string]string) error {
	device, ok := devices.local[name]
	if !ok {
		return o.notOwnedError(devices, name, "Device from profile(s) cannot be modified for individual instance. Override device or modify profile instead")
	}
	for key, value := range values {
		if value == "" {
			delete(device, key)
		} else {
			device[key] = value
		}
	}
	return nil
}

func (o *Owner) removeCommand() *cobra.Command {
	cmd := o.subcommand("remove", "<device>...", "Remove devices from "+o.WithArticle, "eth0", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			err := o.update(ctx, c, name, func(devices *deviceSet) error {
				var errs []error
				for _, device := range args {
					if _, ok := devices.local[device]; !ok {
						errs = append(errs, o.notOwnedError(devices, device, "Device from profile(s) cannot be removed from individual instance. Override device “"+device+"” or modify profile instead"))
					}
					delete(devices.local, device)
				}
				return errors.Join(errs...)
			})
			return o.app.ReportSuccess(err, "Device %s removed from %s", strings.Join(args, ", "), name)
		})
	cmd.Aliases = []string{"delete", "rm"}
	return cmd
}

// OverrideCommand returns the command that copies a profile device to an instance and modifies the copy.
func (o *Owner) OverrideCommand() *cobra.Command {
	cmd := o.subcommand("override", "<device> [<key>=<value>...]", "Copy a device from a profile and override its keys", "root size=10GiB", 2, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			values, err := cli.ParseKeyValues(cli.JoinKeyValues(args[1:]))
			if err != nil {
				return err
			}
			err = o.update(ctx, c, name, func(devices *deviceSet) error {
				if _, ok := devices.local[args[0]]; ok {
					return o.existsError()
				}
				inherited, ok := devices.inherited[args[0]]
				if !ok {
					return api.Errorf(api.NotFound, "The profile device doesn't exist").WithHint("see incus config show %s --expanded", name)
				}
				devices.local[args[0]] = maps.Clone(inherited)
				return o.setDevice(devices, args[0], values)
			})
			return o.app.ReportSuccess(err, "Device %s overridden for %s", args[0], name)
		})
	cmd.Long = cmd.Short + ".\n\nLater changes to the device in the profile do not affect this " + o.Noun + "."
	return cmd
}

// InstanceOwner returns the Owner for instances.
func InstanceOwner(a *cli.App) *Owner {
	return &Owner{
		app: a, path: "config device", Noun: "instance", WithArticle: "an instance", ExampleName: "web1", Names: cli.NamesIn("instances"),
		read: func(ctx context.Context, c *client.Client, name string) (*deviceSet, error) {
			instance, etag, err := c.Instance(ctx, name)
			if err != nil {
				return nil, err
			}
			if instance.Devices == nil {
				instance.Devices = map[string]api.ConfigMap{}
			}
			return &deviceSet{
				local: instance.Devices, inherited: instance.ExpandedDevices,
				save: func() error { return instanceops.Put(ctx, a, c, name, instance.InstancePut, etag) },
			}, nil
		},
	}
}
