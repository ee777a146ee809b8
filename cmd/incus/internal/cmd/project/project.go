// Package project implements "incus project".
package project

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
	"incusd/internal/shared/textfmt"
)

func projectType(a *cli.App) *resource.Type[api.Project, api.ProjectPut] {
	return &resource.Type[api.Project, api.ProjectPut]{
		App: a, Path: "project", Noun: "project", Argument: "<project>", HasConfigFlag: true,
		ExampleName: "shop", ExamplePair: "limits.disk=100GiB",
		ExampleYAML:   "description: The web shop\nconfig:\n  features.profiles: \"false\"\n",
		DeletedFormat: "Project %s deleted", RenamedFormat: "Project %s renamed to %s", BlankIfUnset: true,
		Get:      (*client.Client).Project,
		Put:      (*client.Client).UpdateProject,
		Rename:   (*client.Client).RenameProject,
		Writable: func(p *api.Project) *api.ProjectPut { return &p.ProjectPut },
		Config:   func(p *api.ProjectPut) *api.ConfigMap { return &p.Config },
		Names:    cli.NamesIn("projects"),
		KeysOf:   "project",
	}
}

// NewCommand returns "incus project".
func NewCommand(a *cli.App) *cobra.Command {
	cmds := append([]*cobra.Command{createCommand(a), createTeamCommand(a), deleteTeamCommand(a), listCommand(a), infoCommand(a),
		switchCommand(a), currentCommand(a)}, commonCommands(a)...)
	return cli.NewGroup("project", "Manage projects", cmds...)
}

// commonCommands returns the generic resource commands, with --force added to delete.
func commonCommands(a *cli.App) []*cobra.Command {
	var force, yes bool
	projects := projectType(a)
	projects.Delete = func(c *client.Client, ctx context.Context, name string) error {
		return deleteProject(a, c, ctx, name, force, yes)
	}
	cmds := projects.CommonCommands()
	for _, cmd := range cmds {
		if cmd.Name() == "delete" {
			cmd.Flags().BoolVarP(&force, "force", "f", false, "Delete the project and all its contents; prompts on a terminal")
			cmd.Flags().BoolVar(&yes, "yes", false, "Do not prompt for confirmation")
			cmd.Example += "\n" + projects.Example("delete", "--force")
		}
	}
	return cmds
}

func createCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create [<remote>:]<project>", Aliases: []string{"add"},
		Short: "Create a project",
		Long: "Create a project.\n\n" +
			"By default, a project has its own profiles, images and storage volumes, and shares the networks of\n" +
			"the default project. The features.* keys change this.\n\n" +
			"If stdin is not a terminal, the description and configuration are read from it as YAML.",
		Example: "  incus project create shop --description \"The web shop\"\n" +
			"  incus project create shop -c limits.disk=100GiB -c restricted=true\n" +
			"  incus project create shop < shop.yaml",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(),
	}
	create := func(ctx context.Context, c *client.Client, name string, put api.ProjectPut, _ []string) error {
		return c.CreateProject(ctx, api.ProjectsPost{ProjectPut: put, Name: name})
	}
	return projectType(a).CreateCommand(cmd, 0, create)
}

// deleteProject deletes a project, including its content if force is set.
func deleteProject(a *cli.App, c *client.Client, ctx context.Context, name string, force, yes bool) error {
	remove := c.DeleteProject
	if force {
		remove = c.DeleteProjectWithAll
		if err := printContents(ctx, a, c, name); err != nil {
			return err
		}
		if err := confirmDeletion(ctx, a, name, yes); err != nil {
			return err
		}
	}
	if err := remove(ctx, name); err != nil {
		return err
	}
	return leaveProject(a, name)
}

// confirmDeletion prompts on a terminal, unless yes is set.
func confirmDeletion(ctx context.Context, a *cli.App, name string, yes bool) error {
	if !a.StdinIsTerminal || yes {
		return nil
	}
	question := fmt.Sprintf("Remove %s and everything it contains (instances, images, profiles, volumes)? (yes/no): ", name)
	return a.Confirm(ctx, question, "Nothing was deleted")
}

// leaveProject switches to the default project if a deleted project was the current one.
func leaveProject(a *cli.App, name string) error {
	if a.Conn.Remote.Project != name {
		return nil
	}
	return switchProject(a, api.DefaultProject)
}

// printContents names the instances and volumes of a project on stderr.
func printContents(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	project, _, err := c.Project(ctx, name)
	if err != nil || name == api.DefaultProject { // the deletion of the default project is refused
		return err
	}
	var list strings.Builder
	for _, used := range project.UsedBy {
		u, err := url.Parse(used)
		if err != nil {
			continue
		}
		switch parts := strings.Split(u.Path, "/"); {
		case len(parts) == 4 && parts[2] == "instances":
			fmt.Fprintf(&list, "  instance %s\n", parts[3])
		case len(parts) == 7 && parts[2] == "storage-pools" && parts[5] == "custom":
			fmt.Fprintf(&list, "  volume %s (pool %s)\n", parts[6], parts[3])
		}
	}
	if list.Len() > 0 {
		fmt.Fprintf(a.Stderr, "Deleting project %s permanently deletes:\n%s", name, list.String())
	}
	return nil
}

// switchProject saves the current project of the connected remote.
func switchProject(a *cli.App, project string) error {
	return a.UpdateConfig(func(c *conf.Config) error {
		r, err := cli.LookupRemote(c, a.Conn.Name)
		if err != nil {
			return err
		}
		if err := cli.CopyGlobalFiles(c, a.Conn.Name, r); err != nil {
			return err
		}
		c.SetProject(a.Conn.Name, project)
		return nil
	})
}

func switchCommand(a *cli.App) *cobra.Command {
	cmd := projectType(a).Command("switch [<remote>:]<project>", "Switch the current project", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if _, _, err := c.WithProject("").Project(ctx, name); err != nil {
				return err
			}
			return switchProject(a, name)
		})
	cmd.Long = cmd.Short + ".\n\nThe choice is stored per remote in config.yml, in INCUS_CONF or ~/.config/incus.\n" +
		"--project and INCUS_PROJECT override it for a single command."
	cmd.Example = "  incus project switch shop\n  incus project switch default"
	return cmd
}

func currentCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "get-current [<remote>:]",
		Short:             "Print the current project",
		Example:           "  incus project get-current",
		Args:              cli.ArgsRange(0, 1),
		ValidArgsFunction: a.CompleteRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := a.DefaultRemote()
			if len(args) > 0 {
				name = strings.TrimSuffix(args[0], ":")
			}
			r, known := a.Config().Remote(name)
			if !known {
				return a.UnknownRemoteError(name)
			}
			current := r.Project
			if current == "" && r.Static { // the socket may imply a project
				current = a.LocalClient(client.Options{}).InProject()
			}
			_, err := fmt.Fprintln(a.Stdout, cmp.Or(current, api.DefaultProject))
			return err
		},
	}
}

// projectColumns returns the columns of "incus project list". The name column marks the current project.
func projectColumns(a *cli.App) []listing.Column[api.Project] {
	current := sync.OnceValue(func() string { return a.Conn.Client.InProject() })
	feature := func(key string) func(api.Project) string {
		return func(p api.Project) string {
			on, _ := api.ParseBool(p.Config[key])
			return cli.YesNo(on)
		}
	}
	return []listing.Column[api.Project]{
		{Key: 'n', Title: "NAME", Cell: func(p api.Project) string {
			if p.Name == current() {
				return p.Name + " (current)"
			}
			return p.Name
		}},
		{Key: 'i', Title: "IMAGES", Cell: feature("features.images")},
		{Key: 'p', Title: "PROFILES", Cell: feature("features.profiles")},
		{Key: 'v', Title: "STORAGE VOLUMES", Cell: feature("features.storage.volumes")},
		{Key: 'b', Title: "STORAGE BUCKETS", Cell: feature("features.storage.buckets")},
		{Key: 'w', Title: "NETWORKS", Cell: feature("features.networks")},
		{Key: 'z', Title: "NETWORK ZONES", Cell: feature("features.networks.zones")},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(p api.Project) string { return p.Description }},
		{Key: 'u', Title: "USED BY", Cell: func(p api.Project) string { return strconv.Itoa(len(p.UsedBy)) }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List projects",
		Long: "List projects.\n\n" +
			"The current project is marked. It is set by --project, INCUS_PROJECT or \"incus project switch\",\n" +
			"and is otherwise the default project.\n\n" +
			listing.FilterHelp("restricted=true") + listing.ColumnHelp(projectColumns(a)),
		Example: "  incus project list\n  incus project list restricted=true -c nu -f csv",
		RunE: listing.RunFiltered(a, &flags, projectColumns(a), func(ctx context.Context, c *client.Client) ([]api.Project, error) {
			return c.Projects(ctx)
		}),
	}
	flags.Register(cmd, "nipvbwzdu")
	flags.Optional = "bzd"
	return cmd
}

// resourceUsage is a row of "incus project info". Limit is -1 if unlimited.
type resourceUsage struct {
	Resource     string
	Limit, Usage int64
}

// format formats an amount of the resource, as a size for disk and memory.
func (u resourceUsage) format(n int64) string {
	kind, _, _ := strings.Cut(u.Resource, ".") // "disk" may be followed by a pool name
	if n >= 0 && (kind == "disk" || kind == "memory") {
		return textfmt.Size(n)
	}
	return strconv.FormatInt(n, 10)
}

func usageColumns() []listing.Column[resourceUsage] {
	return []listing.Column[resourceUsage]{
		{Key: 'r', Title: "RESOURCE", Cell: func(u resourceUsage) string {
			kind, pool, found := strings.Cut(strings.ToUpper(u.Resource), ".")
			if found {
				return kind + " (" + pool + ")"
			}
			return kind
		}},
		{Key: 'l', Title: "LIMIT", Cell: func(u resourceUsage) string {
			if u.Limit < 0 {
				return "UNLIMITED"
			}
			return u.format(u.Limit)
		}},
		{Key: 'u', Title: "USAGE", Cell: func(u resourceUsage) string { return u.format(u.Usage) }},
	}
}

func infoCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var access bool
	cmd := projectType(a).Command("info [<remote>:]<project>", "Show the resource usage and limits of a project", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if access {
				return a.PrintYAML(c.ProjectAccess(ctx, name))
			}
			list, err := listing.New(flags, usageColumns())
			if err != nil {
				return err
			}
			state, err := c.ProjectState(ctx, name)
			if err != nil {
				return err
			}
			rows := []resourceUsage{}
			for _, resource := range slices.Sorted(maps.Keys(state.Resources)) {
				rows = append(rows, resourceUsage{resource, state.Resources[resource].Limit, state.Resources[resource].Usage})
			}
			return list.PrintAs(a, rows, state)
		})
	flags.Register(cmd, "rlu")
	cmd.Flags().BoolVar(&access, "show-access", false, "Show only the clients that can access the project")
	cmd.Long = cmd.Short + ".\n\n" + listing.ColumnHelp(usageColumns())
	cmd.Example = "  incus project info default"
	return cmd
}
