// Package info implements "incus info".
package info

import (
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
)

// serverInfo is the output of "incus info". It counts the API extensions instead of listing hundreds of them.
type serverInfo struct {
	api.ServerPut      `yaml:",inline"`
	APIExtensionsCount int                   `yaml:"api_extensions_count"`
	APIStatus          string                `yaml:"api_status"`
	APIVersion         string                `yaml:"api_version"`
	Auth               string                `yaml:"auth"`
	Public             bool                  `yaml:"public"`
	AuthMethods        []string              `yaml:"auth_methods"`
	AuthUserName       string                `yaml:"auth_user_name"`
	AuthUserMethod     string                `yaml:"auth_user_method"`
	Environment        api.ServerEnvironment `yaml:"environment"`
}

// NewCommand returns "incus info".
func NewCommand(a *cli.App) *cobra.Command {
	var target, log string
	var access, resources, sensitive bool
	cmd := &cobra.Command{
		Use:   "info [<remote>:][<instance>]",
		Short: "Show information about an instance or the server",
		Long: "Show the state of an instance or, without an instance, information about the server.\n\n" +
			"With --resources, show the host's hardware: CPUs, memory, disks and network cards.\n" +
			"\"incus query /1.0/resources\" returns the same data as JSON.",
		Example:           "  incus info web1\n  incus info web1 --show-log\n  incus info --resources --target server2",
		Args:              cli.ArgsRange(0, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			a.EscapeStdout()
			c, name, err := a.Connect(cli.Arg(args, 0))
			switch {
			case err != nil:
				return err
			case name != "" && target != "":
				return cli.InstanceTargetError()
			case name != "" && resources:
				return api.Errorf(api.BadRequest, "--resources cannot be used with instances")
			case name != "" && access:
				return a.PrintYAML(c.InstanceAccess(cmd.Context(), name))
			case name != "":
				return showInstance(cmd.Context(), a, c, name, log)
			case access, log != "":
				return api.Errorf(api.BadRequest, "--show-access and --show-log require an instance").WithHint("usage: %s", cmd.UseLine())
			}
			if c, err = cli.WithTarget(cmd.Context(), c, target); err != nil {
				return err
			}
			if resources {
				found, err := c.Resources(cmd.Context())
				if err != nil {
					return err
				}
				printResources(a.Stdout, found)
				return nil
			}
			server, _, err := c.Server(cmd.Context())
			if err != nil {
				return err
			}
			if sensitive {
				return table.WriteYAML(a.Stdout, server)
			}
			return table.WriteYAML(a.Stdout, newServerInfo(server))
		},
	}
	cmd.Flags().BoolVar(&resources, "resources", false, "Show the hardware resources of the host")
	cmd.Flags().BoolVar(&access, "show-access", false, "Show only the clients that can access the instance")
	cmd.Flags().BoolVar(&sensitive, "show-sensitive", false, "Show the full server response, including certificate, secrets and API extensions")
	cmd.Flags().StringVar(&log, "show-log", "", "Include the instance's latest log, or the log `FILE`")
	cmd.Flags().Lookup("show-log").NoOptDefVal = "lxc.log"
	a.AddTargetFlag(cmd, &target)
	return cmd
}

func newServerInfo(s *api.Server) serverInfo {
	info := serverInfo{
		ServerPut:          api.ServerPut{Config: maskSecrets(s.Config)},
		APIExtensionsCount: len(s.APIExtensions),
		APIStatus:          s.APIStatus,
		APIVersion:         s.APIVersion,
		Auth:               s.Auth,
		Public:             s.Public,
		AuthMethods:        s.AuthMethods,
		AuthUserName:       s.AuthUserName,
		AuthUserMethod:     s.AuthUserMethod,
		Environment:        s.Environment,
	}
	info.Environment.Certificate = "" // the fingerprint is enough
	return info
}

// maskSecrets hides the values of keys whose last component suggests a secret, because users paste this output into bug
// reports.
func maskSecrets(config api.ConfigMap) api.ConfigMap {
	out := make(api.ConfigMap, len(config))
	for key, value := range config {
		last := key[strings.LastIndexByte(key, '.')+1:]
		for _, suffix := range []string{"key", "cert", "hmac", "password", "secret", "token"} {
			if strings.HasSuffix(last, suffix) && value != "" {
				value = "SENSITIVE"
			}
		}
		out[key] = value
	}
	return out
}
