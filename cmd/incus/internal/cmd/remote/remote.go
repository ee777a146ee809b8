// Package remote implements "incus remote", and "incus webui", which proxies a remote for a browser.
package remote

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

// NewCommand returns "incus remote".
func NewCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("remote", "Manage remote servers",
		addCommand(a), listCommand(a), getDefaultCommand(a), switchCommand(a),
		removeCommand(a), renameCommand(a), setURLCommand(a), setKeepaliveCommand(a), proxyCommand(a),
		generateCertificateCommand(a), getClientCertificateCommand(a), getClientTokenCommand(a))
}

// A listedRemote is a row of "incus remote list".
type listedRemote struct {
	name string
	conf.Remote
}

func remoteColumns(a *cli.App, f table.Format) []listing.Column[listedRemote] {
	addresses := func(r listedRemote) string { return strings.Join(r.addressLines(), "\n") }
	if f.Kind == table.CSV { // one line per remote, for cut and read; the preferred address comes first
		addresses = func(r listedRemote) string { return strings.Join(r.OrderedAddrs(), " ") }
	}
	return []listing.Column[listedRemote]{
		{Key: 'n', Title: "NAME", Cell: func(r listedRemote) string {
			if r.name == a.DefaultRemote() {
				return r.name + " (current)"
			}
			return r.name
		}},
		{Key: 'u', Title: "URL", Cell: addresses},
		{Key: 'p', Title: "PROTOCOL", Cell: func(r listedRemote) string { return r.Protocol }},
		{Key: 'a', Title: "AUTH TYPE", Cell: listedRemote.auth},
		{Key: 'P', Title: "PUBLIC", Cell: func(r listedRemote) string { return cli.YesNo(r.Public) }},
		{Key: 's', Title: "STATIC", Cell: func(r listedRemote) string { return cli.YesNo(r.Static) }},
		{Key: 'g', Title: "GLOBAL", Cell: func(r listedRemote) string { return cli.YesNo(r.Global) }},
	}
}

func withoutCredentials(r conf.Remote) conf.Remote {
	r.Addrs = slices.Clone(r.CurrentAddrs())
	r.Learned = conf.Learned{}
	for i, addr := range r.Addrs {
		r.Addrs[i] = conf.WithoutCredentials(addr)
	}
	r.LastWorking = conf.WithoutCredentials(r.LastWorking)
	return r
}

// addressLines returns the addresses, marking the last working one if there are several.
func (r listedRemote) addressLines() []string {
	lines := slices.Clone(r.Addrs)
	for i, addr := range lines {
		if len(lines) > 1 && addr == r.LastWorking {
			lines[i] = addr + " (last)"
		}
	}
	return lines
}

// auth returns the authentication type.
func (r listedRemote) auth() string {
	switch {
	case r.AuthType != "":
		return r.AuthType
	case r.Unix():
		return "file access"
	case r.Protocol != conf.ProtocolIncus:
		return "none"
	}
	return cli.AuthTLS
}

// object returns the remote for JSON and YAML output.
func (r listedRemote) object() remoteObject {
	return remoteObject{
		Addrs: r.Addrs, LastWorkingAddr: r.LastWorking, AuthType: r.AuthType, KeepAlive: r.KeepAlive, Project: r.Project,
		Protocol: r.Protocol, CredHelper: r.CredHelper, Public: r.Public, Global: r.Global, Static: r.Static,
		Addr: strings.Join(r.Addrs, ","),
	}
}

// remoteObject has the field names that Incus prints, which differ between JSON and YAML.
type remoteObject struct {
	Addrs           []string `yaml:"-"`
	LastWorkingAddr string   `yaml:"last_working_address,omitempty"`
	AuthType        string   `yaml:"auth_type,omitempty"`
	KeepAlive       int      `yaml:"keepalive,omitempty"`
	Project         string   `yaml:"project,omitempty"`
	Protocol        string   `yaml:"protocol,omitempty"`
	CredHelper      string   `yaml:"credentials_helper,omitempty"`
	Public          bool     `yaml:"public"`
	Global          bool     `yaml:"-"`
	Static          bool     `yaml:"-"`
	TLS             *string  `yaml:"-"` // always null
	Addr            string   `json:"-" yaml:"addr"`
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List remotes",
		Long: "List remotes.\n\n" +
			"Commands use the current remote unless they name another. Global remotes are defined in\n" +
			"/etc/incus/config.yml. Static remotes cannot be modified.\n\n" + listing.ColumnHelp(remoteColumns(a, table.Format{})),
		Example:           "  incus remote list\n  incus remote list -c nu -f csv",
		Args:              cli.ArgsRange(0, 0),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(*cobra.Command, []string) error {
			list, err := listing.NewFunc(flags, func(f table.Format) []listing.Column[listedRemote] { return remoteColumns(a, f) })
			if err != nil {
				return err
			}
			all, objects := []listedRemote{}, map[string]remoteObject{}
			for _, name := range a.Config().Names() {
				r, _ := a.Config().Remote(name)
				all = append(all, listedRemote{name, withoutCredentials(r)})
				objects[name] = all[len(all)-1].object()
			}
			return list.PrintAs(a, all, objects)
		},
	}
	flags.Register(cmd, "nupaPsg")
	flags.Optional = "gsaP"
	return cmd
}

func getDefaultCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "get-default",
		Short:             "Print the default remote",
		Example:           "  incus remote get-default",
		Args:              cli.ArgsRange(0, 0),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(a.Stdout, a.DefaultRemote())
			return err
		},
	}
}

// lookupMutable returns the named remote, and fails if it is static.
func lookupMutable(c *conf.Config, name string) (conf.Remote, error) {
	r, err := cli.LookupRemote(c, name)
	if err == nil && r.Static {
		err = api.Errorf(api.BadRequest, "Remote %s is static and cannot be modified", name).
			WithHint("%s: always refers to the local unix socket", name)
	}
	return r, err
}

// modifyRemote changes a remote in the user's configuration. A global remote is copied there.
func modifyRemote(a *cli.App, name string, change func(*conf.Remote) error) error {
	return a.UpdateConfig(func(c *conf.Config) error {
		r, err := lookupMutable(c, name)
		if err != nil {
			return err
		}
		if err := change(&r); err != nil {
			return err
		}
		if err := cli.CopyGlobalFiles(c, name, r); err != nil {
			return err
		}
		c.Put(name, r)
		if r.Learned.Addrs == nil {
			return c.ForgetLearned(name)
		}
		return nil
	})
}

// trimColon removes an optional trailing colon from a remote name.
func trimColon(arg string) string { return strings.TrimSuffix(arg, ":") }

func switchCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "switch <remote>",
		Aliases:           []string{"set-default"},
		Short:             "Switch the default remote",
		Long:              "Switch the default remote.\n\nThe environment variable INCUS_REMOTE takes precedence.",
		Example:           "  incus remote switch prod\n  incus remote switch local",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := trimColon(args[0])
			return a.UpdateConfig(func(c *conf.Config) error {
				if _, err := cli.LookupRemote(c, name); err != nil {
					return err
				}
				c.SetDefault(name)
				return nil
			})
		},
	}
}

func removeCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "remove <remote>",
		Aliases: []string{"delete", "rm"},
		Short:   "Remove a remote",
		Long: "Remove a remote and its stored server certificate.\n\n" +
			"The server still trusts this client until an administrator runs \"incus config trust remove\" there.",
		Example:           "  incus remote remove prod",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := trimColon(args[0])
			err := a.UpdateConfig(func(c *conf.Config) error {
				r, err := lookupMutable(c, name)
				switch {
				case err != nil:
					return err
				case r.Global:
					return api.Errorf(api.BadRequest, "Remote %s is global and cannot be removed", name).
						WithHint("it is defined in /etc/incus/config.yml")
				case c.Default() == name:
					return api.Errorf(api.BadRequest, "Can't remove the default remote").WithHint("switch to another remote first: incus remote switch %s", cli.LocalRemote)
				}
				c.Remove(name)
				return nil
			})
			if err != nil {
				return err
			}
			return a.Config().RemoveServerFiles(name)
		},
	}
}

func renameCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "rename <remote> <new-name>",
		Aliases:           []string{"mv"},
		Short:             "Rename a remote",
		Example:           "  incus remote rename prod berlin",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name, to, global := trimColon(args[0]), args[1], false
			err := a.UpdateConfig(func(c *conf.Config) error {
				r, err := lookupMutable(c, name)
				if err != nil {
					return err
				}
				if err := requireUnusedName(c, to); err != nil {
					return err
				}
				// Keep the files under both names until the rename is saved.
				if err := c.CopyFiles(name, to); err != nil {
					return err
				}
				global = r.Global
				c.Rename(name, to)
				return nil
			})
			if err != nil || global {
				return err
			}
			return a.Config().RemoveFiles(name)
		},
	}
}

// requireUnusedName rejects an invalid or existing remote name.
func requireUnusedName(c *conf.Config, name string) error {
	if r, taken := c.Remote(name); taken {
		err := api.Errorf(api.Conflict, "Remote %s already exists", name)
		if r.Static {
			return err.WithHint("choose another name")
		}
		return err.WithHint("choose another name; for other addresses of the same servers: incus remote set-urls %s ADDRESS...", name)
	}
	return conf.CheckName(name)
}

func setURLCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "set-urls <remote> <address>...",
		Aliases: []string{"set-url"},
		Short:   "Set the addresses of a remote",
		Long: "Set the addresses of a remote.\n\n" +
			"Addresses are tried in order, starting with the last one that responded. The server must present the\n" +
			"same certificate as before.",
		Example:           "  incus remote set-urls prod 192.0.2.101\n  incus remote set-urls prod 192.0.2.101 192.0.2.102:8444",
		Args:              cli.ArgsRange(2, -1),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := trimColon(args[0])
			return modifyRemote(a, name, func(r *conf.Remote) (err error) {
				r.LastWorking, r.Learned = "", conf.Learned{}
				if r.Protocol == conf.ProtocolIncus {
					r.Addrs, err = normalizeAddresses(args[1:])
				} else {
					r.Addrs, err = imageURLs(args[1:])
				}
				return err
			})
		},
	}
}

func setKeepaliveCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "set-keepalive <remote> <seconds>",
		Short: "Set the keepalive timeout that Incus uses for a remote",
		Long: "Set the keepalive timeout that Incus uses for a remote; 0 disables it.\n\n" +
			"The value is stored in config.yml, which both clients read. This client ignores it.",
		Example:           "  incus remote set-keepalive prod 30",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := trimColon(args[0])
			seconds, err := strconv.Atoi(args[1])
			if err != nil || seconds < 0 {
				return api.Errorf(api.BadRequest, "Invalid keepalive timeout %q", args[1]).WithHint("specify a number of seconds; 0 disables it")
			}
			return modifyRemote(a, name, func(r *conf.Remote) error {
				r.KeepAlive = seconds
				return nil
			})
		},
	}
}
