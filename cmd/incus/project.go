package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/table"
)

func (a *app) projects() *noun[api.Project, api.ProjectPut] {
	return &noun[api.Project, api.ProjectPut]{
		app: a, path: "project", words: "project", argument: "<project>",
		example: "shop", pair: "limits.disk=100GiB",
		sample:  "description: The web shop\nconfig:\n  features.profiles: \"false\"\n",
		deleted: "Project %s deleted", renamed: "Project %s renamed to %s", blank: true,
		get:    (*client.Client).Project,
		put:    (*client.Client).UpdateProject,
		rename: (*client.Client).RenameProject,
		part:   func(p *api.Project) *api.ProjectPut { return &p.ProjectPut },
		config: func(p *api.ProjectPut) *api.ConfigMap { return &p.Config },
		names:  projectNames,
	}
}

func projectNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "projects")
}

func (a *app) projectCommand() *cobra.Command {
	cmds := append([]*cobra.Command{a.projectCreateCommand(), a.projectListCommand(), a.projectInfoCommand(),
		a.projectSwitchCommand(), a.projectCurrentCommand()}, a.projectCommonCommands()...)
	return parent("project", "Manage projects", cmds...)
}

// projectCommonCommands returns the commands that every noun has. Here delete has a flag to delete the project's
// content, too.
func (a *app) projectCommonCommands() []*cobra.Command {
	var force bool
	projects := a.projects()
	projects.delete = func(c *client.Client, ctx context.Context, name string) error {
		return a.deleteProject(c, ctx, name, force)
	}
	cmds := projects.common()
	for _, cmd := range cmds {
		if cmd.Name() == "delete" {
			cmd.Flags().BoolVarP(&force, "force", "f", false, "Delete it with everything that is in it; a terminal is asked first")
			cmd.Example += "\n" + projects.line("delete", "--force")
		}
	}
	return cmds
}

func (a *app) projectCreateCommand() *cobra.Command {
	var description string
	var config []string
	cmd := &cobra.Command{
		Use: "create [<remote>:]<project>", Aliases: []string{"add"},
		Short: "Create a project",
		Long: "Create a project.\n\nIt has profiles, images and storage volumes of its own, and shares the networks of the default\n" +
			"project, unless its features.* keys say otherwise.\n\n" +
			"When stdin is no terminal, description and configuration are read from there as YAML.",
		Example: "  incus project create shop --description \"The web shop\"\n" +
			"  incus project create shop -c limits.disk=100GiB -c restricted=true\n" +
			"  incus project create shop < shop.yaml",
		Args:              argCount(1, 1),
		ValidArgsFunction: a.completeArgs(),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.server(args[0])
			if err != nil {
				return err
			}
			put, err := a.projects().fresh(config, description)
			if err != nil {
				return err
			}
			if err := c.CreateProject(cmd.Context(), api.ProjectsPost{ProjectPut: put, Name: name}); err != nil {
				return err
			}
			a.say("Project %s created", name)
			return nil
		},
	}
	a.projects().describe(cmd, &description)
	cmd.Flags().StringArrayVarP(&config, "config", "c", nil, "Set a `KEY=VALUE`; may be given several times")
	return cmd
}

// deleteProject deletes a project, with force also its content. If later commands would use this project, they use
// the default one from then on.
func (a *app) deleteProject(c *client.Client, ctx context.Context, name string, force bool) error {
	remove := c.DeleteProject
	if force {
		remove = c.DeleteProjectWithAll
		if a.stdinTerminal {
			question := fmt.Sprintf("Remove %s and everything it contains (instances, images, profiles, volumes)? (yes/no): ", name)
			if err := a.confirm(ctx, question, "Nothing was deleted"); err != nil {
				return err
			}
		}
	}
	if err := remove(ctx, name); err != nil {
		return err
	}
	if a.used.remote.Project != name {
		return nil
	}
	return a.switchProject(api.DefaultProject)
}

// switchProject sets the project for all later commands that use the same remote.
func (a *app) switchProject(project string) error {
	return a.change(func(c *conf.Config) error {
		r, err := known(c, a.used.name)
		if err != nil {
			return err
		}
		if err := adopt(c, a.used.name, r); err != nil {
			return err
		}
		c.SetProject(a.used.name, project)
		return nil
	})
}

func (a *app) projectSwitchCommand() *cobra.Command {
	cmd := a.projects().command("switch [<remote>:]<project>", "Work in a project from now on", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if _, _, err := c.WithProject("").Project(ctx, name); err != nil {
				return err
			}
			return a.switchProject(name)
		})
	cmd.Long = cmd.Short + ".\n\nIt is kept for the remote in config.yml in INCUS_CONF, or in ~/.config/incus. --project and INCUS_PROJECT name another\none for a single command."
	cmd.Example = "  incus project switch shop\n  incus project switch default"
	return cmd
}

func (a *app) projectCurrentCommand() *cobra.Command {
	return &cobra.Command{
		Use:               "get-current [<remote>:]",
		Short:             "Print the project that was switched to",
		Example:           "  incus project get-current",
		Args:              argCount(0, 1),
		ValidArgsFunction: a.completeRemotes(),
		RunE: func(_ *cobra.Command, args []string) error {
			name := a.defaultRemote()
			if len(args) > 0 {
				name = strings.TrimSuffix(args[0], ":")
			}
			r, known := a.settings().Remote(name)
			if !known {
				return a.unknownRemote(name)
			}
			current := r.Project
			if current == "" && r.Static { // the socket may set a project of its own
				current = a.connect(client.Options{}).InProject()
			}
			_, err := fmt.Fprintln(a.stdout, cmp.Or(current, api.DefaultProject))
			return err
		},
	}
}

// projectColumns also marks the project in which the command works.
func (a *app) projectColumns() []column[api.Project] {
	current := sync.OnceValue(func() string { return a.used.client.InProject() })
	feature := func(key string) func(api.Project) string {
		return func(p api.Project) string {
			on, _ := api.ParseBool(p.Config[key])
			return yesOrNo(on)
		}
	}
	return []column[api.Project]{
		{'n', "NAME", func(p api.Project) string {
			if p.Name == current() {
				return p.Name + " (current)"
			}
			return p.Name
		}},
		{'i', "IMAGES", feature("features.images")},
		{'p', "PROFILES", feature("features.profiles")},
		{'v', "STORAGE VOLUMES", feature("features.storage.volumes")},
		{'b', "STORAGE BUCKETS", feature("features.storage.buckets")},
		{'w', "NETWORKS", feature("features.networks")},
		{'z', "NETWORK ZONES", feature("features.networks.zones")},
		{'d', "DESCRIPTION", func(p api.Project) string { return p.Description }},
		{'u', "USED BY", func(p api.Project) string { return strconv.Itoa(len(p.UsedBy)) }},
	}
}

func (a *app) projectListCommand() *cobra.Command {
	var flags listFlags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List the projects",
		Long: "List the projects.\n\nThe one that --project or INCUS_PROJECT names, or that was switched to, or else the default one, is marked\n" +
			"as current.\n\n" +
			filterHelp("restricted=true") + columnHelp(a.projectColumns()),
		Example: "  incus project list\n  incus project list restricted=true -c nu -f csv",
		RunE: listSome(a, &flags, a.projectColumns(), func(ctx context.Context, c *client.Client) ([]api.Project, error) {
			return c.Projects(ctx)
		}),
	}
	flags.add(cmd, "nipvbwzdu")
	return cmd
}

// projectUse is one line of "incus project info". Limit is -1 if there is no limit.
type projectUse struct {
	Resource     string
	Limit, Usage int64
}

// amount writes an amount of the resource. Disk space and memory are written as sizes.
func (u projectUse) amount(n int64) string {
	kind, _, _ := strings.Cut(u.Resource, ".") // the name of a pool may follow "disk"
	if n >= 0 && (kind == "disk" || kind == "memory") {
		return formatSize(uint64(n))
	}
	return strconv.FormatInt(n, 10)
}

func projectUseColumns() []column[projectUse] {
	return []column[projectUse]{
		{'r', "RESOURCE", func(u projectUse) string {
			kind, pool, found := strings.Cut(strings.ToUpper(u.Resource), ".")
			if found {
				return kind + " (" + pool + ")"
			}
			return kind
		}},
		{'l', "LIMIT", func(u projectUse) string {
			if u.Limit < 0 {
				return "UNLIMITED"
			}
			return u.amount(u.Limit)
		}},
		{'u', "USAGE", func(u projectUse) string { return u.amount(u.Usage) }},
	}
}

func (a *app) projectInfoCommand() *cobra.Command {
	var flags listFlags
	var access bool
	cmd := a.projects().command("info [<remote>:]<project>", "Show what a project uses", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if access {
				clients, err := c.ProjectAccess(ctx, name)
				if err != nil {
					return err
				}
				return table.WriteYAML(a.stdout, clients)
			}
			list, err := newListing(flags, projectUseColumns())
			if err != nil {
				return err
			}
			state, err := c.ProjectState(ctx, name)
			if err != nil {
				return err
			}
			uses := []projectUse{}
			for _, resource := range slices.Sorted(maps.Keys(state.Resources)) {
				uses = append(uses, projectUse{resource, state.Resources[resource].Limit, state.Resources[resource].Usage})
			}
			return list.printAs(a, uses, state)
		})
	flags.add(cmd, "rlu")
	cmd.Flags().BoolVar(&access, "show-access", false, "Show only who may use the project")
	cmd.Long = cmd.Short + ".\n\n" + columnHelp(projectUseColumns())
	cmd.Example = "  incus project info default"
	return cmd
}
