package storage

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/resource"
)

// snapshotFields is a volume snapshot as get, set and unset see it.
type snapshotFields struct {
	snapshotSettings
	Name        string    `json:"name"`
	ContentType string    `json:"content_type"`
	CreatedAt   time.Time `json:"created_at"`
}

type snapshotSettings struct {
	Description string        `json:"description"`
	ExpiresAt   time.Time     `json:"expires_at"` // zero for never
	Config      api.ConfigMap `json:"config"`
}

type snapshotResource = resource.Type[snapshotFields, snapshotSettings]

// snapshotType returns the resource type for the snapshots in a pool. Their names are [TYPE/]VOLUME/SNAPSHOT.
func snapshotType(a *cli.App, pool string) *snapshotResource {
	var stored api.ConfigMap // as Get has read it
	return &snapshotResource{
		App: a, Noun: "storage volume snapshot", Located: true,
		Get: func(c *client.Client, ctx context.Context, name string) (*snapshotFields, string, error) {
			c, name = withVolumeType(c, name)
			volume, snapshot, _ := strings.Cut(name, "/")
			snap, etag, err := c.StorageVolumeSnapshot(ctx, pool, volume, snapshot)
			if err != nil {
				return nil, "", err
			}
			stored = snap.Config
			settings := snapshotSettings{snap.Description, *cmp.Or(snap.ExpiresAt, &time.Time{}), snap.Config}
			return &snapshotFields{settings, snap.Name, snap.ContentType, snap.CreatedAt}, etag, nil
		},
		Put: func(c *client.Client, ctx context.Context, name string, settings snapshotSettings, etag string) error {
			if !maps.Equal(settings.Config, stored) {
				return api.Errorf(api.BadRequest, "The configuration of a snapshot is read-only").
					WithHint("set the key on the volume; with --property, a snapshot's description and expires_at can be changed")
			}
			put := api.StorageVolumeSnapshotPut{Description: settings.Description, ExpiresAt: &settings.ExpiresAt}
			c, name = withVolumeType(c, name)
			volume, snapshot, _ := strings.Cut(name, "/")
			return c.UpdateStorageVolumeSnapshot(ctx, pool, volume, snapshot, put, etag)
		},
		Writable: func(s *snapshotFields) *snapshotSettings { return &s.snapshotSettings },
		Config:   func(s *snapshotSettings) *api.ConfigMap { return &s.Config },
	}
}

// withKeyArgs returns get, set or unset for volumes. It runs the same command for snapshots if its argument names one.
func withKeyArgs(a *cli.App, forVolume func(*volumeResource) *cobra.Command, forSnapshot func(*snapshotResource) *cobra.Command) *cobra.Command {
	cmd := withPoolArg(a, forVolume)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, name := splitVolumeType(args[1]); !strings.Contains(name, "/") {
			return run(cmd, args)
		}
		remote, pool, err := a.ParseRemote(args[0])
		if err != nil {
			return err
		}
		twin := forSnapshot(snapshotType(a, pool))
		for _, flag := range []string{"property", "target"} {
			if err := twin.Flags().Set(flag, cmd.Flag(flag).Value.String()); err != nil {
				return err
			}
		}
		return twin.RunE(cmd, append([]string{remote + ":" + args[1]}, args[2:]...))
	}
	return cmd
}
