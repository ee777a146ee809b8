package project

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/image"
)

// rollbackTimeout bounds the deletion of an incomplete team.
const rollbackTimeout = 2 * time.Minute

// A team is one run of "incus project create-team".
type team struct {
	app *cli.App
	// admin acts in the default project, which has the networks and ACLs.
	admin        *client.Client
	remote, name string

	// These are set by flags.
	network, pool, image, clientName, description string
	pairs                                         []string

	// These are set by plan.
	config, networkConfig api.ConfigMap
	profile               api.ProfilePut
	acl                   api.NetworkACLPut

	// created has the objects that a failure deletes again, each before those that it uses.
	created []teamObject
}

// A teamObject is the ACL, the network or the project of a team.
type teamObject struct {
	// command is the command group, such as "network acl".
	command, name string
	remove        func(ctx context.Context, name string) error
}

func createTeamCommand(a *cli.App) *cobra.Command {
	t := &team{app: a}
	cmd := &cobra.Command{
		Use:   "create-team [<remote>:]<project>",
		Short: "Create a restricted project with its network, profile, image and token",
		Long: "Create a restricted project with its network, profile, image and token.\n\n" +
			"The project gets limits, and an isolated network with enforced addresses. A network ACL lets its\n" +
			"containers reach each other and the internet, but no private address and no subnet of a member.\n" +
			"Each container gets its own range of host IDs. The token admits one client to this project alone.\n\n" +
			"No existing object is changed. If a step fails, the command deletes what it has created.",
		Example: "  incus project create-team shop\n" +
			"  incus project create-team shop --client jane -c limits.memory=32GiB -c restricted.backups=allow",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(),
		RunE:              func(cmd *cobra.Command, args []string) error { return t.run(cmd.Context(), args[0]) },
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&t.pairs, "config", "c", nil, "Set a key of the project as `KEY=VALUE` (repeatable)")
	flags.StringVarP(&t.pool, "storage", "s", "", "Storage `POOL` of the team (default: that of the default profile)")
	flags.StringVar(&t.network, "network", "", "`NAME` of the new network and its ACL (default: the project's name and \"net\")")
	flags.StringVar(&t.image, "image", "images:debian/13", "Copy `IMAGE` into the project, or \"none\"")
	flags.StringVar(&t.clientName, "client", "", "`NAME` of the client that the token admits (default: the project's name)")
	a.CompleteConfigFlag(cmd, "project")
	projectType(a).AddDescriptionFlag(cmd, &t.description)
	return cmd
}

func (t *team) run(ctx context.Context, arg string) error {
	c, name, err := t.app.Connect(arg)
	if err != nil {
		return err
	}
	t.admin, t.remote, t.name = c.WithProject(api.DefaultProject), t.app.Conn.Name, name
	t.network, t.clientName = cmp.Or(t.network, name+"net"), cmp.Or(t.clientName, name)
	if err := t.plan(ctx); err != nil {
		return err
	}
	token, err := t.create(ctx)
	if err != nil {
		t.rollBack(ctx)
		return err
	}
	t.app.Infof("Client %s certificate add token:", t.clientName)
	_, err = fmt.Fprintln(t.app.Stdout, token.String())
	return err
}

// create creates the objects. The project comes first, so that the network is never open to other restricted projects. The token
// comes last, so that nobody can use an incomplete team.
func (t *team) create(ctx context.Context) (*client.AddToken, error) {
	put := api.ProjectPut{Description: t.description, Config: t.config}
	if err := t.admin.CreateProject(ctx, api.ProjectsPost{Name: t.name, ProjectPut: put}); err != nil {
		return nil, err
	}
	t.created = append(t.created, teamObject{"project", t.name, t.admin.DeleteProjectWithAll})
	t.app.Infof("Project %s created: restricted%s", t.name, formatLimits(t.config))

	if err := t.createNetwork(ctx); err != nil {
		return nil, err
	}
	if err := t.admin.WithProject(t.name).UpdateProfile(ctx, api.DefaultProfile, t.profile, ""); err != nil {
		return nil, err
	}
	t.app.Infof("Profile default configured: root disk of %s on %s, eth0 on %s%s",
		cmp.Or(t.profile.Devices["root"]["size"], "any size"), t.pool, t.network, formatLimits(t.profile.Config))

	if err := t.copyImage(ctx); err != nil {
		return nil, api.AsError(err).WithHint("choose another image with --image, or use --image none")
	}
	return t.admin.CreateAddToken(ctx, api.CertificatesPost{
		Name: t.clientName, Type: api.CertificateClient, Restricted: true, Projects: []string{t.name},
	})
}

func (t *team) createNetwork(ctx context.Context) error {
	acls := t.admin.NetworkACLs()
	if err := acls.Create(ctx, api.NetworkACLsPost{NetworkACLPost: api.NetworkACLPost{Name: t.network}, NetworkACLPut: t.acl}); err != nil {
		return err
	}
	t.created = append(t.created, teamObject{"network acl", t.network, acls.Delete})
	t.app.Infof("Network ACL %s created: egress only within the network and to the internet", t.network)

	// A network that fails on a member stays defined, so it is recorded beforehand.
	t.created = slices.Insert(t.created, 1, teamObject{"network", t.network, t.deleteNetwork})
	put := api.NetworkPut{Description: t.acl.Description, Config: t.networkConfig}
	err := t.admin.CreateNetwork(ctx, api.NetworksPost{Name: t.network, Type: "bridge", NetworkPut: put})
	return t.app.ReportSuccess(err, "Network %s created: isolated %s", t.network, cmp.Or(t.networkConfig["bridge.mode"], "bridge"))
}

// deleteNetwork deletes the team's network, but not one that another client has created under its name.
func (t *team) deleteNetwork(ctx context.Context, name string) error {
	network, _, err := t.admin.Network(ctx, name)
	if err != nil {
		return err
	}
	if network.Description != t.acl.Description {
		return api.NotFound
	}
	return t.admin.DeleteNetwork(ctx, name)
}

func (t *team) copyImage(ctx context.Context) error {
	if t.image == "none" {
		return nil
	}
	_, alias, err := t.app.ParseRemote(t.image)
	if err != nil {
		return err
	}
	if end := strings.IndexAny(alias, ":@"); end >= 0 { // with its tag, the alias would be taken for a remote
		alias = alias[:end]
	}
	err = image.CopyToProject(ctx, t.app, t.image, t.remote, t.name, alias)
	return t.app.ReportSuccess(err, "Image %s copied", alias)
}

// rollBack deletes the created objects, also after an interrupt.
func (t *team) rollBack(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTimeout)
	defer cancel()
	for _, o := range t.created {
		if err := o.remove(ctx, o.name); err == nil {
			t.app.Infof("Rolled back: %s %s deleted", o.command, o.name)
		} else if !errors.Is(err, api.NotFound) {
			t.app.Warnf("the %[1]s %[2]s is left: %[3]v; delete it with: incus %[1]s delete %[4]s:%[2]s", o.command, o.name, err, t.remote)
		}
	}
}
