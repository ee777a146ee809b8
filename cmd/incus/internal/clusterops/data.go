package clusterops

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// DataOf returns the instances and volumes of the named member, or the resources of the server itself if name is empty.
// The result is empty if the server is Incus, or has no such member; the command then reports the latter.
func DataOf(ctx context.Context, c *client.Client, name string) (*api.MemberData, error) {
	data, err := c.MemberData(ctx, name)
	if errors.Is(err, api.NotFound) || errors.Is(err, api.MemberNotFound) {
		return &api.MemberData{}, nil
	}
	return data, err
}

// PrintData prints heading and the instances and volumes in data to stderr, even with --quiet. It prints nothing if there
// are none.
func PrintData(a *cli.App, heading string, data *api.MemberData) {
	if list := data.Describe(); list != "" {
		fmt.Fprintf(a.Stderr, "%s:\n%s", heading, list)
	}
}

// ReportUnknown names the resources that a server has kept during a join, but that the cluster has no records of.
func ReportUnknown(ctx context.Context, a *cli.App, c *client.Client) {
	data, err := DataOf(ctx, c, "")
	if err != nil {
		a.Warnf("cannot check for data that the cluster has no records of: %v; run: incus admin recover", err)
		return
	}
	known := func(d api.DataItem) bool { return !d.Unknown }
	for _, p := range slices.DeleteFunc(data.Pools, known) {
		a.Warnf("the cluster has no storage pool %q; its data is kept at %s", p.Name, p.Source)
	}
	for _, n := range slices.DeleteFunc(data.Networks, known) {
		a.Warnf("the cluster has no network %q; it stays until the next reboot, unless you create it again", n.Name)
	}
	data.Instances, data.Volumes = slices.DeleteFunc(data.Instances, known), slices.DeleteFunc(data.Volumes, known)
	PrintData(a, `The cluster has no records of the following data on this server. Import it with "incus admin recover"`, data)
}
