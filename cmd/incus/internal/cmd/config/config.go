// Package config implements "incus config".
package config

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/profile"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/table"
)

// NewCommand returns "incus config".
func NewCommand(a *cli.App) *cobra.Command {
	devices, profile := device.InstanceOwner(a), profile.NewCommand(a)
	profile.Hidden = true // legacy alias of "incus profile"
	return cli.NewGroup("config", "Manage instance, server and cluster configuration",
		getCommand(a), setCommand(a), unsetCommand(a), showCommand(a), editCommand(a),
		devices.Command(devices.OverrideCommand()), metadataCommand(a), templateCommand(a), trustCommand(a), profile)
}

// A serverAction runs a config command on a server. args are the arguments after the remote.
type serverAction func(ctx context.Context, c *client.Client, args []string) error

// onInstanceOrServer completes a config command, which takes minKeys to maxKeys keys for a server. It applies to an instance
// if the first argument names one, and the keys follow.
func onInstanceOrServer(a *cli.App, cmd *cobra.Command, minKeys, maxKeys int, onInstance cli.Action, onServer serverAction) *cobra.Command {
	var target string
	a.AddTargetFlag(cmd, &target)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > minKeys && isInstanceArg(args[0]) {
			if target != "" {
				return cli.InstanceTargetError()
			}
			return a.OnInstance(onInstance)(cmd, args)
		}
		c, keys, err := a.ConnectLeading(args)
		if err != nil {
			return err
		}
		if c, err = cli.WithTarget(cmd.Context(), c, target); err != nil {
			return err
		}
		if err := cli.ArgsRange(minKeys, maxKeys)(cmd, keys); err != nil {
			return err
		}
		return onServer(cmd.Context(), c, keys)
	}
	return cmd
}

func getCommand(a *cli.App) *cobra.Command {
	var expanded, isProperty bool
	cmd := &cobra.Command{
		Use:               "get [<remote>:][<instance>] <key>",
		Short:             "Get a configuration value",
		Example:           "  incus config get core.https_address\n  incus config get web1 limits.memory --expanded",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: completeConfigKeys(a),
	}
	addExpandedFlag(cmd, &expanded)
	addPropertyFlag(cmd, &isProperty)
	onInstance := func(ctx context.Context, c *client.Client, name string, args []string) error {
		return getInstanceKey(ctx, a, c, name, args[0], expanded, isProperty)
	}
	onServer := func(ctx context.Context, c *client.Client, args []string) error {
		server, _, err := c.Server(ctx)
		if err != nil {
			return err
		}
		fmt.Fprintln(a.Stdout, server.Config[args[0]])
		return nil
	}
	return onInstanceOrServer(a, cmd, 1, 1, onInstance, onServer)
}

func setCommand(a *cli.App) *cobra.Command {
	var isProperty bool
	cmd := &cobra.Command{
		Use:   "set [<remote>:][<instance>] <key>=<value>...",
		Short: "Set configuration keys",
		Long: "Set configuration keys.\n\nAn empty value unsets the key. The value - is read from stdin.\n" +
			"docs/reference/configuration.md lists the keys, and shell completion offers them.",
		Example: "  incus config set core.https_address=192.0.2.101:8443\n  incus config set web1 limits.memory=1GiB",
		Args:    cli.ArgsRange(1, -1), ValidArgsFunction: completeSettings(a),
	}
	addPropertyFlag(cmd, &isProperty)
	onInstance := func(ctx context.Context, c *client.Client, name string, args []string) error {
		values, err := a.ReadKeyValues(args)
		if err != nil {
			return err
		}
		return setInstanceKeys(ctx, a, c, name, values, isProperty)
	}
	onServer := func(ctx context.Context, c *client.Client, args []string) error {
		values, err := a.ReadKeyValues(args)
		if err != nil {
			return err
		}
		return cli.SetServerConfig(ctx, c, values)
	}
	return onInstanceOrServer(a, cmd, 1, -1, onInstance, onServer)
}

func unsetCommand(a *cli.App) *cobra.Command {
	var isProperty bool
	cmd := &cobra.Command{
		Use:               "unset [<remote>:][<instance>] <key>...",
		Short:             "Unset instance configuration keys, or one server key",
		Example:           "  incus config unset core.https_address\n  incus config unset web1 limits.memory limits.cpu",
		Args:              cli.ArgsRange(1, -1),
		ValidArgsFunction: completeConfigKeys(a),
	}
	addPropertyFlag(cmd, &isProperty)
	onInstance := func(ctx context.Context, c *client.Client, name string, args []string) error {
		return unsetInstanceKeys(ctx, a, c, name, args, isProperty)
	}
	onServer := func(ctx context.Context, c *client.Client, args []string) error {
		// Send the key with an empty value, so that the server rejects an unknown key.
		return cli.SetServerConfig(ctx, c, map[string]string{args[0]: ""})
	}
	return onInstanceOrServer(a, cmd, 1, 1, onInstance, onServer)
}

func showCommand(a *cli.App) *cobra.Command {
	var expanded bool
	cmd := &cobra.Command{
		Use:               "show [<remote>:][<instance>]",
		Short:             "Show the configuration as YAML",
		Example:           "  incus config show\n  incus config show web1 --expanded",
		Args:              cli.ArgsRange(0, 1),
		ValidArgsFunction: a.CompleteInstances(0),
	}
	addExpandedFlag(cmd, &expanded)
	onInstance := func(ctx context.Context, c *client.Client, name string, _ []string) error {
		return showInstanceConfig(ctx, a, c, name, expanded)
	}
	onServer := func(ctx context.Context, c *client.Client, _ []string) error {
		server, _, err := c.Server(ctx)
		if err != nil {
			return err
		}
		return table.WriteYAML(a.Stdout, server.ServerPut)
	}
	return onInstanceOrServer(a, cmd, 0, 0, onInstance, onServer)
}

const configHelp = `### Server configuration in YAML.
### Lines that begin with # are ignored.
###
### Example:
###   config:
###     core.https_address: 192.0.2.101:8443
`

// unsetDeletedUserKeys explicitly unsets the "user." keys deleted in the editor, because servers keep such keys when a
// request omits them.
func unsetDeletedUserKeys(before, after api.ConfigMap) api.ConfigMap {
	out := api.ConfigMap{}
	for key := range before {
		if strings.HasPrefix(key, "user.") {
			out[key] = ""
		}
	}
	maps.Copy(out, after)
	return out
}

func editCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "edit [<remote>:][<instance>]",
		Short:             "Edit the configuration as YAML",
		Long:              "Edit the configuration as YAML.\n\nIf stdin is not a terminal, the YAML is read from it.",
		Example:           "  incus config edit < config.yaml\n  incus config edit web1",
		Args:              cli.ArgsRange(0, 1),
		ValidArgsFunction: a.CompleteInstances(0),
	}
	onInstance := func(ctx context.Context, c *client.Client, name string, _ []string) error {
		return editInstance(ctx, a, c, name)
	}
	onServer := func(ctx context.Context, c *client.Client, _ []string) error {
		server, etag, err := c.Server(ctx)
		if err != nil {
			return err
		}
		if !a.StdinIsTerminal {
			etag = "" // piped input is not based on the version just read
		}
		return cli.EditObject(ctx, a, server.ServerPut, configHelp, func(put api.ServerPut) error {
			if a.StdinIsTerminal {
				put.Config = unsetDeletedUserKeys(server.Config, put.Config)
			}
			return c.UpdateServer(ctx, put, etag)
		})
	}
	return onInstanceOrServer(a, cmd, 0, 0, onInstance, onServer)
}
