package config

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
	"incusd/cmd/incus/internal/table"
)

// isInstanceArg reports whether the first argument of a config command is an instance rather than a server key or a
// bare remote. Server keys contain a dot; instance names do not.
func isInstanceArg(arg string) bool {
	_, name, found := strings.Cut(arg, ":")
	if !found {
		name = arg
	}
	name, _, _ = strings.Cut(name, "/") // the name of a snapshot may have one
	return name != "" && !strings.ContainsAny(arg, "=") && !strings.Contains(name, ".")
}

func addExpandedFlag(cmd *cobra.Command, expanded *bool) {
	cmd.Flags().BoolVarP(expanded, "expanded", "e", false, "Include the configuration that an instance inherits from its profiles")
}

func addPropertyFlag(cmd *cobra.Command, isProperty *bool) {
	cmd.Flags().BoolVarP(isProperty, "property", "p", false, "Treat the key as an instance property: "+strings.Join(instanceProperties(), ", "))
}

func instanceProperties() []string { return []string{"architecture", "description", "ephemeral"} }

func unknownPropertyError(name, key string) error {
	return api.Errorf(api.BadRequest, "The property %q does not exist on the instance %q", key, name).
		WithHint("valid values: %s", strings.Join(instanceProperties(), ", "))
}

func getInstanceKey(ctx context.Context, a *cli.App, c *client.Client, name, key string, expanded, isProperty bool) error {
	if isSnapshot(name) {
		return getSnapshotKey(ctx, a, c, name, key, expanded, isProperty)
	}
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	value := instance.Config[key]
	switch {
	case isProperty && key == "architecture":
		value = instance.Architecture
	case isProperty && key == "description":
		value = instance.Description
	case isProperty && key == "ephemeral":
		value = strconv.FormatBool(instance.Ephemeral)
	case isProperty:
		return unknownPropertyError(name, key)
	case expanded:
		value = instance.ExpandedConfig[key]
	}
	fmt.Fprintln(a.Stdout, value)
	return nil
}

// setInstanceKeys sets configuration keys or properties. An empty value unsets its key.
func setInstanceKeys(ctx context.Context, a *cli.App, c *client.Client, name string, values map[string]string, isProperty bool) error {
	if isSnapshot(name) {
		return setSnapshotKeys(ctx, a, c, name, values, isProperty)
	}
	return instanceops.Update(ctx, a, c, name, func(put *api.InstancePut) error {
		for key, value := range values {
			switch {
			case isProperty:
				if err := setInstanceProperty(put, name, key, value); err != nil {
					return err
				}
			case value == "":
				delete(put.Config, key)
			default:
				put.Config[key] = value
			}
		}
		return nil
	})
}

func setInstanceProperty(put *api.InstancePut, name, key, value string) (err error) {
	switch key {
	case "architecture":
		put.Architecture = value
	case "description":
		put.Description = value
	case "ephemeral":
		if put.Ephemeral, err = strconv.ParseBool(value); err != nil {
			return api.Errorf(api.BadRequest, "Invalid value for a boolean %q", value).WithHint("use true or false")
		}
	default:
		return unknownPropertyError(name, key)
	}
	return nil
}

func unsetInstanceKeys(ctx context.Context, a *cli.App, c *client.Client, name string, keys []string, isProperty bool) error {
	if isSnapshot(name) {
		return setSnapshotKeys(ctx, a, c, name, cli.EmptyValues(keys), isProperty)
	}
	return instanceops.Update(ctx, a, c, name, func(put *api.InstancePut) error {
		for _, key := range keys {
			_, isSet := put.Config[key]
			switch {
			case isProperty && key == "ephemeral":
				put.Ephemeral = false
			case isProperty:
				if err := setInstanceProperty(put, name, key, ""); err != nil {
					return err
				}
			case !isSet:
				return fmt.Errorf("Can't unset key '%s', it's not currently set", key)
			default:
				delete(put.Config, key)
			}
		}
		return nil
	})
}

func showInstanceConfig(ctx context.Context, a *cli.App, c *client.Client, name string, expanded bool) error {
	if isSnapshot(name) {
		return showSnapshot(ctx, a, c, name, expanded)
	}
	instance, _, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	if expanded {
		instance.Config, instance.Devices = instance.ExpandedConfig, instance.ExpandedDevices
	}
	return table.WriteYAML(a.Stdout, instance.InstancePut)
}

// instanceHelp is a format, whose argument is the name of the instance.
const instanceHelp = `### name: %s
###
### Editable fields of the instance in YAML.
### Lines that begin with # are ignored. Do not change the volatile.* keys.
###
### Example:
###   config:
###     limits.memory: 1GiB
###   devices:
###     data:
###       type: disk
###       source: /srv/data
###       path: /srv
###   profiles: [default]
`

func editInstance(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	if isSnapshot(name) {
		return editSnapshot(ctx, a, c, name)
	}
	if !a.StdinIsTerminal {
		return cli.EditObject(ctx, a, api.InstancePut{}, "", func(put api.InstancePut) error { return instanceops.Put(ctx, a, c, name, put, "") })
	}
	instance, etag, err := c.Instance(ctx, name)
	if err != nil {
		return err
	}
	help := fmt.Sprintf(instanceHelp, name)
	return cli.EditObject(ctx, a, instance.InstancePut, help, func(put api.InstancePut) error { return instanceops.Put(ctx, a, c, name, put, etag) })
}
