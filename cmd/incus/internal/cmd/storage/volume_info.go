package storage

import (
	"context"
	"fmt"
	"path"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// usageByVolume holds the formatted usage of volumes, by volumeKey. It is fetched only if the column is shown.
type usageByVolume map[string]string

// volumeKey identifies a volume within a pool. Names are unique only per project, member and type.
func volumeKey(v api.StorageVolume) string { return path.Join(v.Project, v.Location, v.Type, v.Name) }

// fetch fills s from the server. Volumes with unknown usage are omitted.
func (s usageByVolume) fetch(ctx context.Context, c *client.Client, pool string, volumes []api.StorageVolume) error {
	for _, v := range volumes {
		state, err := volumeState(ctx, c, pool, v)
		if err != nil {
			return fmt.Errorf("%s: %w", v.Name, err)
		}
		if state.Usage != nil {
			s[volumeKey(v)] = textfmt.Size(state.Usage.Used)
		}
	}
	return nil
}

func volumeState(ctx context.Context, c *client.Client, pool string, v api.StorageVolume) (*api.StorageVolumeState, error) {
	c = c.WithProject(v.Project).WithVolumeType(v.Type)
	if v.Location != "none" {
		c = c.WithTarget(v.Location)
	}
	return c.StorageVolumeState(ctx, pool, v.Name)
}

func volumeInfoCommand(n *volumeResource) *cobra.Command {
	cmd := n.LocatedCommand(n.Usage("info"), "Show information about a storage volume", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			volume, _, err := n.Get(c, ctx, name)
			if err != nil {
				return err
			}
			c = c.WithVolumeType(volume.Type)
			printVolume(n.App, volume, volumeUsage(ctx, c, *volume))
			if err := printSnapshots(ctx, n.App, c, *volume); err != nil {
				return err
			}
			return printBackups(ctx, n.App, c, *volume)
		})
	cmd.Example = n.TargetExamples("info", "")
	return cmd
}

// printSnapshots prints the table of a volume's snapshots, if it has any.
func printSnapshots(ctx context.Context, a *cli.App, c *client.Client, v api.StorageVolume) error {
	if v.Pool == "" { // an Incus server
		return nil
	}
	all, err := c.StorageVolumeSnapshots(ctx, v.Pool, v.Name)
	if err != nil || len(all) == 0 {
		return err
	}
	var rows [][]string
	for _, snap := range all {
		rows = append(rows, []string{path.Base(snap.Name), snap.Description, formatExpiry(a, snap.ExpiresAt)})
	}
	format, _ := table.Parse(table.Table)
	format.Width = a.TerminalWidth()
	fmt.Fprintln(a.Stdout, "\nSnapshots:")
	return table.Write(a.Stdout, format, []string{"Name", "Description", "Expires at"}, rows, nil)
}

// printBackups prints the table of a volume's stored backups. Like its usage, they are omitted if its member cannot be asked.
func printBackups(ctx context.Context, a *cli.App, c *client.Client, v api.StorageVolume) error {
	if v.Pool == "" || v.Type != api.VolumeCustom { // an Incus server has no Pool
		return nil
	}
	all, _ := c.StorageVolumeBackups(v.Pool, v.Name).List(ctx)
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, b := range all {
		rows = append(rows, []string{b.Name, a.FormatTime(b.CreatedAt), a.FormatTime(b.ExpiresAt), cli.YesNo(b.VolumeOnly), cli.YesNo(b.OptimizedStorage)})
	}
	format, _ := table.Parse(table.Table)
	format.Width = a.TerminalWidth()
	fmt.Fprintln(a.Stdout, "\nBackups:")
	return table.Write(a.Stdout, format, []string{"Name", "Taken at", "Expires at", "Volume Only", "Optimized Storage"}, rows, nil)
}

// volumeUsage returns the usage of a volume, or zero if unknown. Incus servers do not report the volume's pool.
func volumeUsage(ctx context.Context, c *client.Client, v api.StorageVolume) api.StorageVolumeStateUsage {
	if v.Pool != "" {
		if state, err := volumeState(ctx, c, v.Pool, v); err == nil && state.Usage != nil {
			return *state.Usage
		}
	}
	return api.StorageVolumeStateUsage{}
}

func printVolume(a *cli.App, v *api.StorageVolume, space api.StorageVolumeStateUsage) {
	line := func(name, value string) {
		if value != "" {
			fmt.Fprintf(a.Stdout, "%s: %s\n", name, table.Printable(value))
		}
	}
	line("Name", v.Name)
	line("Description", v.Description)
	line("Type", v.Type)
	line("Content type", v.ContentType)
	line("Pool", v.Pool)
	line("Project", v.Project)
	if v.Location != "none" {
		line("Location", v.Location)
	}
	line("Size", v.Config["size"])
	if space.Used > 0 {
		line("Usage", textfmt.Size(space.Used))
	}
	if space.Total > 0 {
		line("Total", textfmt.Size(space.Total))
	}
	line("Created", a.FormatTime(v.CreatedAt))
	if len(v.UsedBy) > 0 {
		fmt.Fprintln(a.Stdout, "Used by:")
	}
	for _, url := range v.UsedBy {
		fmt.Fprintf(a.Stdout, "  - %s\n", url)
	}
}
