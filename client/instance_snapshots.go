package client

import (
	"context"
	"errors"
	"net/http"

	"incusd/api"
)

// InstanceSnapshots lists the snapshots of an instance, oldest first.
func (c *Client) InstanceSnapshots(ctx context.Context, instance string) ([]api.InstanceSnapshot, error) {
	return list[api.InstanceSnapshot](ctx, c, nil, "instances", instance, "snapshots")
}

// InstanceSnapshot reads a snapshot, and the ETag for UpdateInstanceSnapshot.
func (c *Client) InstanceSnapshot(ctx context.Context, instance, name string) (*api.InstanceSnapshot, string, error) {
	return one[api.InstanceSnapshot](ctx, c, "instances", instance, "snapshots", name)
}

// CreateInstanceSnapshot returns the operation that takes a snapshot. InstanceSnapshotOf tells a generated name.
func (c *Client) CreateInstanceSnapshot(ctx context.Context, instance string, post api.InstanceSnapshotsPost) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, post, "", "instances", instance, "snapshots")
}

// CreateInstanceSnapshotWithVolumes is CreateInstanceSnapshot that includes the attached custom volumes. It fails with
// api.NotImplemented if the server is Incus.
func (c *Client) CreateInstanceSnapshotWithVolumes(ctx context.Context, instance string,
	post api.InstanceSnapshotsPost) (*api.Operation, error) {
	op, err := c.begin(ctx, http.MethodPost, post, "", "instances", instance, "snapshots-with-volumes")
	if errors.Is(err, api.NotFound) {
		if _, _, missing := c.Instance(ctx, instance); missing == nil {
			return nil, api.Errorf(api.NotImplemented, "The server cannot include volumes in the snapshot of an instance").
				WithHint("stop the instance and snapshot each volume")
		}
	}
	return op, err
}

// UpdateInstanceSnapshot returns the operation that changes the expiry of a snapshot.
func (c *Client) UpdateInstanceSnapshot(ctx context.Context, instance, name string, put api.InstanceSnapshotPut, etag string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPut, put, etag, "instances", instance, "snapshots", name)
}

// RenameInstanceSnapshot returns the operation that renames a snapshot.
func (c *Client) RenameInstanceSnapshot(ctx context.Context, instance, name, newName string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodPost, api.InstanceSnapshotPost{Name: newName}, "", "instances", instance, "snapshots", name)
}

// DeleteInstanceSnapshot returns the operation that deletes a snapshot.
func (c *Client) DeleteInstanceSnapshot(ctx context.Context, instance, name string) (*api.Operation, error) {
	return c.begin(ctx, http.MethodDelete, nil, "", "instances", instance, "snapshots", name)
}

// InstanceSnapshotOf returns the name of the snapshot that a finished operation has created; "" if there is none.
func InstanceSnapshotOf(op *api.Operation) string { return firstResource(op, "instances_snapshots") }
