// Package storage implements "incus storage".
package storage

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

func poolType(a *cli.App) *resource.Type[api.StoragePool, api.StoragePoolPut] {
	return &resource.Type[api.StoragePool, api.StoragePoolPut]{
		App: a, Path: "storage", Noun: "storage pool", Argument: "<pool>", MemberSpecific: true,
		ExampleName: "local", ExamplePair: "size=30GiB",
		ExampleYAML:   "description: The fast disks\nconfig:\n  size: 30GiB\n",
		DeletedFormat: "Storage pool %s deleted",
		Get:           (*client.Client).StoragePool,
		Put:           (*client.Client).UpdateStoragePool,
		Delete:        (*client.Client).DeleteStoragePool,
		Writable:      func(p *api.StoragePool) *api.StoragePoolPut { return &p.StoragePoolPut },
		Config:        func(p *api.StoragePoolPut) *api.ConfigMap { return &p.Config },
		Resources:     (*client.Client).StoragePoolResources,
		Names:         poolNames,
	}
}

func poolNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	return c.Names(ctx, "storage-pools")
}

// NewCommand returns "incus storage".
func NewCommand(a *cli.App) *cobra.Command {
	cmds := append([]*cobra.Command{createCommand(a), listCommand(a), infoCommand(a), volumeCommand(a)}, poolType(a).CommonCommands()...)
	return cli.NewGroup("storage", "Manage storage pools and volumes", cmds...)
}

func createCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create [<remote>:]<pool> <driver> [<key>=<value>...]", Aliases: []string{"add"},
		Short: "Create a storage pool",
		Long:  "Create a storage pool." + fmt.Sprintf(resource.TwoPhaseHelp, "source and size"),
		Example: "  incus storage create local btrfs size=20GiB\n\n" +
			"  incus storage create local dir source=/srv/a --target server1\n" +
			"  incus storage create local dir source=/srv/b --target server2\n" +
			"  incus storage create local dir",
		Args:              cli.ArgsRange(2, -1),
		ValidArgsFunction: a.CompleteArgs(nil, driverNames),
	}
	create := func(ctx context.Context, c *client.Client, name string, put api.StoragePoolPut, args []string) error {
		return c.CreateStoragePool(ctx, api.StoragePoolsPost{StoragePoolPut: put, Name: name, Driver: args[0]})
	}
	return poolType(a).CreateCommand(cmd, 1, create)
}

// driverNames returns the storage drivers available on the server.
func driverNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	return cli.StorageDrivers(server), nil
}

func poolColumns() []listing.Column[api.StoragePool] {
	return []listing.Column[api.StoragePool]{
		{Key: 'n', Title: "NAME", Cell: func(p api.StoragePool) string { return p.Name }},
		{Key: 'D', Title: "DRIVER", Cell: func(p api.StoragePool) string { return p.Driver }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(p api.StoragePool) string { return p.Description }},
		{Key: 'S', Title: "SOURCE", Cell: func(p api.StoragePool) string { return p.Config["source"] }},
		{Key: 'u', Title: "USED BY", Cell: func(p api.StoragePool) string { return strconv.Itoa(len(p.UsedBy)) }},
		{Key: 's', Title: "STATE", Cell: func(p api.StoragePool) string { return strings.ToUpper(p.Status) }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List storage pools",
		Long: "List storage pools.\n\n" +
			"The state is ERRORED if a member failed to create the pool; \"incus storage show\" gives the cause.\n\n" +
			listing.FilterHelp("driver=btrfs") + listing.ColumnHelp(poolColumns()),
		Example: "  incus storage list\n  incus storage list driver=btrfs -c nDs -f csv",
		RunE: listing.RunFiltered(a, &flags, poolColumns(), func(ctx context.Context, c *client.Client) ([]api.StoragePool, error) {
			return c.StoragePools(ctx)
		}),
	}
	flags.Register(cmd, "nDdus")
	return cmd
}

// poolInfo is the output of "incus storage info".
type poolInfo struct {
	Info   poolDetails         `yaml:"info"`
	UsedBy map[string][]string `yaml:"used by"`
}

// poolDetails describes a pool. Usage is omitted if unavailable; some file systems do not count inodes.
type poolDetails struct {
	Description string `yaml:"description"`
	Driver      string `yaml:"driver"`
	InodesUsed  string `yaml:"inodes used,omitempty"`
	Message     string `yaml:"message,omitempty"`
	Name        string `yaml:"name"`
	SpaceUsed   string `yaml:"space used,omitempty"`
	Status      string `yaml:"status"`
	TotalInodes string `yaml:"total inodes,omitempty"`
	TotalSpace  string `yaml:"total space,omitempty"`
}

func infoCommand(a *cli.App) *cobra.Command {
	var bytes bool
	cmd := poolType(a).MemberCommand("info [<remote>:]<pool>", "Show the space usage and users of a storage pool", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			pool, _, err := c.StoragePool(ctx, name)
			if err != nil {
				return err
			}
			info := poolInfo{
				Info:   poolDetails{Description: pool.Description, Driver: pool.Driver, Name: pool.Name, Status: pool.Status, Message: pool.Message},
				UsedBy: groupUsedBy(pool.UsedBy),
			}
			space, err := c.StoragePoolResources(ctx, name)
			switch {
			case err == nil:
				info.Info.setUsage(space, bytes)
			case pool.Status == api.EntityCreated && pool.Message == "":
				return err
			}
			// A pool that failed to be created has no usage, but its status and message are still printed.
			return errors.Join(table.WriteYAML(a.Stdout, info), err)
		})
	cmd.Long = cmd.Short + ".\n\nSpace is reported for the member that handles the request (see --target)."
	cmd.Example = "  incus storage info local\n  incus storage info local --target server1 --bytes"
	cmd.Flags().BoolVar(&bytes, "bytes", false, "Print sizes in bytes")
	return cmd
}

// setUsage fills in the usage fields, with sizes as plain numbers if inBytes is set.
func (f *poolDetails) setUsage(r *api.ResourcesStoragePool, inBytes bool) {
	count := func(n uint64) string { return strconv.FormatUint(n, 10) }
	size := textfmt.Size[uint64]
	if inBytes {
		size = count
	}
	f.SpaceUsed, f.TotalSpace = size(r.Space.Used), size(r.Space.Total)
	if r.Inodes.Total > 0 {
		f.InodesUsed, f.TotalInodes = count(r.Inodes.Used), count(r.Inodes.Total)
	}
}

// groupUsedBy groups used_by URLs by resource kind, such as "profiles". Names are qualified with their project and
// member, if any, because they are not unique.
func groupUsedBy(urls []string) map[string][]string {
	out := map[string][]string{}
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil {
			continue // servers send only valid URLs
		}
		parts := strings.Split(strings.TrimPrefix(u.Path, "/1.0/"), "/")
		kind, name := parts[0], parts[len(parts)-1]
		if kind == "storage-pools" {
			kind = "volumes"
		}
		var where []string
		for _, attribute := range [][2]string{{"project", "project"}, {"target", "location"}} {
			if value := u.Query().Get(attribute[0]); value != "" {
				where = append(where, fmt.Sprintf("%s %q", attribute[1], value))
			}
		}
		if len(where) > 0 {
			name += " (" + strings.Join(where, ", ") + ")"
		}
		out[kind] = append(out[kind], name)
	}
	return out
}
