package network

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
)

type aclResource = resource.Type[api.NetworkACL, api.NetworkACLPut]

func aclType(a *cli.App) *aclResource {
	return resource.OfObjects((*client.Client).NetworkACLs, &aclResource{
		App: a, Path: "network acl", Noun: "network ACL", Argument: "<acl>", ExampleName: "web", ExamplePair: "user.team=shop",
		ExampleYAML: "description: Web servers\negress:\n- action: allow\n  state: enabled\ningress:\n- action: allow\n  protocol: tcp\n" +
			"  destination_port: 80,443\n  state: enabled\n",
		DeletedFormat: "Network ACL %s deleted", RenamedFormat: "Network ACL %s renamed to %s",
		Writable: func(acl *api.NetworkACL) *api.NetworkACLPut { return &acl.NetworkACLPut },
		Config:   func(acl *api.NetworkACLPut) *api.ConfigMap { return &acl.Config },
	})
}

// aclCommand returns "incus network acl".
func aclCommand(a *cli.App) *cobra.Command {
	r := aclType(a)
	rules := cli.NewGroup("rule", "Manage the rules of a network ACL", ruleAddCommand(r), ruleRemoveCommand(r))
	commands := append(r.CommonCommands(), aclCreateCommand(r), aclListCommand(r), aclShowLogCommand(r), rules)
	return cli.NewGroup("acl", "Manage network ACLs", commands...)
}

func aclShowLogCommand(r *aclResource) *cobra.Command {
	cmd := r.Command(r.Usage("show-log"), "Show the packets that a network ACL has logged", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			lines, err := c.NetworkACLLog(ctx, name)
			if err == nil {
				_, err = r.App.Stdout.Write(lines)
			}
			return err
		})
	cmd.Long = cmd.Short + ".\n\nThe log has the rules with state=logged, and the logged defaults of the NICs that have the ACL.\n" +
		"Each line is a JSON object."
	cmd.Example = r.Example("show-log", "")
	return cmd
}

func aclCreateCommand(r *aclResource) *cobra.Command {
	var description string
	cmd := r.Command(r.Usage("create")+" [<key>=<value>...]", "Create a network ACL", 1, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			put, err := r.ReadNew(args, description)
			if err != nil {
				return err
			}
			post := api.NetworkACLsPost{NetworkACLPost: api.NetworkACLPost{Name: name}, NetworkACLPut: put}
			if err := c.NetworkACLs().Create(ctx, post); err != nil {
				return err
			}
			r.App.Infof("Network ACL %s created", name)
			return nil
		})
	cmd.Aliases = []string{"add"}
	cmd.Long = cmd.Short + ".\n\nIt takes effect when security.acls of a network or NIC names it.\n\n" +
		"If stdin is not a terminal, the description, configuration and rules are read from it as YAML."
	cmd.Example = r.Example("create", "") + "\n" + r.Example("create", "< web.yaml")
	r.AddDescriptionFlag(cmd, &description)
	return cmd
}

func aclListCommand(r *aclResource) *cobra.Command {
	columns := []listing.Column[api.NetworkACL]{
		{Key: 'e', Title: "PROJECT", Cell: func(acl api.NetworkACL) string { return acl.Project }},
		{Key: 'n', Title: "NAME", Cell: func(acl api.NetworkACL) string { return acl.Name }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(acl api.NetworkACL) string { return acl.Description }},
		{Key: 'u', Title: "USED BY", Cell: func(acl api.NetworkACL) string { return strconv.Itoa(len(acl.UsedBy)) }},
	}
	return r.ListCommand("ndu", columns)
}
