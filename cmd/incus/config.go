package main

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/table"
)

func (a *app) configCommand() *cobra.Command {
	devices, profile := a.instanceDevices(), a.profileCommand()
	profile.Hidden = true // the former place of incus profile
	return parent("config", "Manage the configuration of instances, and of the server and its cluster",
		a.configGetCommand(), a.configSetCommand(), a.configUnsetCommand(), a.configShowCommand(), a.configEditCommand(),
		devices.command(devices.overrideCommand()), a.configMetadataCommand(), a.configTemplateCommand(), a.configTrustCommand(), profile)
}

// configServer connects to the server that a config command is about, and returns the other arguments.
func (a *app) configServer(ctx context.Context, args []string, target string) (*client.Client, []string, error) {
	c, rest, err := a.leadingRemote(args)
	if err != nil {
		return nil, nil, err
	}
	c, err = aim(ctx, c, target)
	return c, rest, err
}

// setConfig sets keys of the server's configuration. A key with an empty value is unset. The request has only these
// keys, however many others are set.
func setConfig(ctx context.Context, c *client.Client, values map[string]string) error {
	return c.PatchServer(ctx, api.ServerPut{Config: values}, "")
}

func (a *app) configGetCommand() *cobra.Command {
	var target string
	var expanded, isProperty bool
	cmd := &cobra.Command{
		Use:               "get [<remote>:][<instance>] <key>",
		Short:             "Print a configuration key",
		Example:           "  incus config get core.https_address\n  incus config get web1 limits.memory --expanded",
		Args:              argCount(1, 2),
		ValidArgsFunction: a.completeConfigKeys(),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 && namesInstance(args[0]) {
				return a.onInstance(cmd.Context(), args, target, func(ctx context.Context, c *client.Client, name string, args []string) error {
					return a.getInstanceKey(ctx, c, name, args[0], expanded, isProperty)
				})
			}
			c, rest, err := a.configServer(cmd.Context(), args, target)
			if err != nil {
				return err
			}
			if err := argCount(1, 1)(cmd, rest); err != nil {
				return err
			}
			server, _, err := c.Server(cmd.Context())
			if err != nil {
				return err
			}
			fmt.Fprintln(a.stdout, server.Config[rest[0]])
			return nil
		},
	}
	a.targetFlag(cmd, &target)
	expandedFlag(cmd, &expanded)
	instancePropertyFlag(cmd, &isProperty)
	return cmd
}

func (a *app) configSetCommand() *cobra.Command {
	var target string
	var isProperty bool
	cmd := &cobra.Command{
		Use:     "set [<remote>:][<instance>] <key>=<value>...",
		Short:   "Set configuration keys",
		Long:    "Set configuration keys.\n\nAn empty value unsets a key; the value - is read from stdin.",
		Example: "  incus config set core.https_address=192.0.2.101:8443\n  incus config set web1 limits.memory=1GiB",
		Args:    argCount(1, -1), ValidArgsFunction: a.completeSettings(),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && namesInstance(args[0]) {
				return a.onInstance(cmd.Context(), args, target, func(ctx context.Context, c *client.Client, name string, args []string) error {
					values, err := a.keyValues(args)
					if err != nil {
						return err
					}
					return a.setInstanceKeys(ctx, c, name, values, isProperty)
				})
			}
			c, rest, err := a.configServer(cmd.Context(), args, target)
			if err != nil {
				return err
			}
			if err := argCount(1, -1)(cmd, rest); err != nil {
				return err
			}
			values, err := a.keyValues(rest)
			if err != nil {
				return err
			}
			return setConfig(cmd.Context(), c, values)
		},
	}
	a.targetFlag(cmd, &target)
	instancePropertyFlag(cmd, &isProperty)
	return cmd
}

func (a *app) configUnsetCommand() *cobra.Command {
	var target string
	var isProperty bool
	cmd := &cobra.Command{
		Use:               "unset [<remote>:][<instance>] <key>...",
		Short:             "Unset configuration keys; of the server, one",
		Example:           "  incus config unset core.https_address\n  incus config unset web1 limits.memory limits.cpu",
		Args:              argCount(1, -1),
		ValidArgsFunction: a.completeConfigKeys(),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && namesInstance(args[0]) {
				return a.onInstance(cmd.Context(), args, target, func(ctx context.Context, c *client.Client, name string, args []string) error {
					return a.unsetInstanceKeys(ctx, c, name, args, isProperty)
				})
			}
			c, rest, err := a.configServer(cmd.Context(), args, target)
			if err != nil {
				return err
			}
			if err := argCount(1, 1)(cmd, rest); err != nil {
				return err
			}
			// The key is sent with an empty value, so that the server refuses a key that it does not know.
			return setConfig(cmd.Context(), c, map[string]string{rest[0]: ""})
		},
	}
	a.targetFlag(cmd, &target)
	instancePropertyFlag(cmd, &isProperty)
	return cmd
}

func (a *app) configShowCommand() *cobra.Command {
	var target string
	var expanded bool
	cmd := &cobra.Command{
		Use:               "show [<remote>:][<instance>]",
		Short:             "Print the configuration",
		Example:           "  incus config show\n  incus config show web1 --expanded",
		Args:              argCount(0, 1),
		ValidArgsFunction: a.completeInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && namesInstance(args[0]) {
				return a.onInstance(cmd.Context(), args, target, func(ctx context.Context, c *client.Client, name string, _ []string) error {
					return a.showInstanceConfig(ctx, c, name, expanded)
				})
			}
			c, rest, err := a.configServer(cmd.Context(), args, target)
			if err != nil {
				return err
			}
			if err := argCount(0, 0)(cmd, rest); err != nil {
				return err
			}
			server, _, err := c.Server(cmd.Context())
			if err != nil {
				return err
			}
			return table.WriteYAML(a.stdout, server.ServerPut)
		},
	}
	a.targetFlag(cmd, &target)
	expandedFlag(cmd, &expanded)
	return cmd
}

const configHelp = `### This is the configuration of the server, as YAML.
### Lines that begin with # are ignored.
###
### A sample:
###   config:
###     core.https_address: 192.0.2.101:8443
`

// withoutLines unsets the keys beginning with "user." that the user has deleted in the editor. Servers keep such keys
// if a request does not name them.
func withoutLines(before, after api.ConfigMap) api.ConfigMap {
	out := api.ConfigMap{}
	for key := range before {
		if strings.HasPrefix(key, "user.") {
			out[key] = ""
		}
	}
	maps.Copy(out, after)
	return out
}

func (a *app) configEditCommand() *cobra.Command {
	var target string
	cmd := &cobra.Command{
		Use:               "edit [<remote>:][<instance>]",
		Short:             "Edit the configuration as YAML",
		Long:              "Edit the configuration as YAML.\n\nWhen stdin is no terminal, the YAML is read from there.",
		Example:           "  incus config edit < config.yaml\n  incus config edit web1",
		Args:              argCount(0, 1),
		ValidArgsFunction: a.completeInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && namesInstance(args[0]) {
				return a.onInstance(cmd.Context(), args, target, a.editInstance)
			}
			ctx := cmd.Context()
			c, rest, err := a.configServer(ctx, args, target)
			if err != nil {
				return err
			}
			if err := argCount(0, 0)(cmd, rest); err != nil {
				return err
			}
			server, etag, err := c.Server(ctx)
			if err != nil {
				return err
			}
			if !a.stdinTerminal {
				etag = "" // the text on stdin was not made from the object that was just read
			}
			return editObject(ctx, a, server.ServerPut, configHelp, func(put api.ServerPut) error {
				if a.stdinTerminal {
					put.Config = withoutLines(server.Config, put.Config)
				}
				return c.UpdateServer(ctx, put, etag)
			})
		},
	}
	a.targetFlag(cmd, &target)
	return cmd
}
