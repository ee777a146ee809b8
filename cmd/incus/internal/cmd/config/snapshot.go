package config

import (
	"context"
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// The config commands take INSTANCE/SNAPSHOT in place of an instance. Only the expiry of a snapshot is writable.

const expiryProperty = "expires_at"

func isSnapshot(name string) bool { return strings.Contains(name, "/") }

func readSnapshot(ctx context.Context, c *client.Client, name string, expanded bool) (*api.InstanceSnapshot, string, error) {
	instance, name, _ := strings.Cut(name, "/")
	s, etag, err := c.InstanceSnapshot(ctx, instance, name)
	if err != nil {
		return nil, "", err
	}
	if expanded {
		s.Config, s.Devices = s.ExpandedConfig, s.ExpandedDevices
	}
	s.ExpandedConfig, s.ExpandedDevices = nil, nil
	return s, etag, nil
}

func writeSnapshot(ctx context.Context, a *cli.App, c *client.Client, name string, put api.InstanceSnapshotPut, etag string) error {
	instance, name, _ := strings.Cut(name, "/")
	op, err := c.UpdateInstanceSnapshot(ctx, instance, name, put, etag)
	return a.Await(ctx, c, op, err)
}

func showSnapshot(ctx context.Context, a *cli.App, c *client.Client, name string, expanded bool) error {
	s, _, err := readSnapshot(ctx, c, name, expanded)
	return a.PrintYAML(s, err)
}

func getSnapshotKey(ctx context.Context, a *cli.App, c *client.Client, name, key string, expanded, isProperty bool) error {
	s, _, err := readSnapshot(ctx, c, name, expanded)
	if err != nil {
		return err
	}
	value, ok := s.Config[key], true
	if isProperty {
		value, ok = map[string]string{expiryProperty: s.ExpiresAt.Format(time.RFC3339), "created_at": s.CreatedAt.Format(time.RFC3339), "description": s.Description}[key]
	}
	if !ok {
		return api.Errorf(api.BadRequest, "The property %q does not exist on the instance snapshot %s", key, name).WithHint("valid values: created_at, description, expires_at")
	}
	fmt.Fprintln(a.Stdout, value)
	return nil
}

func setSnapshotKeys(ctx context.Context, a *cli.App, c *client.Client, name string, values map[string]string, isProperty bool) error {
	text, ok := values[expiryProperty]
	if !isProperty || !ok || len(values) > 1 {
		return api.Errorf(api.BadRequest, "Only the expiry of a snapshot can be changed").WithHint("incus config set %s --property %s=TIME", name, expiryProperty)
	}
	at, err := a.ParseExpiry(text)
	if err != nil {
		return err
	}
	return writeSnapshot(ctx, a, c, name, api.InstanceSnapshotPut{ExpiresAt: at}, "")
}

const snapshotHelp = `### The snapshot in YAML. Only expires_at can be changed; 0001-01-01T00:00:00Z means never.
### Lines that begin with # are ignored.
`

func editSnapshot(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	s, etag, err := readSnapshot(ctx, c, name, false)
	if err != nil {
		return err
	}
	return cli.EditObject(ctx, a, *s, snapshotHelp, func(s api.InstanceSnapshot) error { return writeSnapshot(ctx, a, c, name, s.InstanceSnapshotPut, etag) })
}
