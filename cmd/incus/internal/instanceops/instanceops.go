// Package instanceops holds the operations on instances that several command groups need.
package instanceops

import (
	"context"
	"errors"
	"fmt"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// Put replaces the writable fields of an instance and waits for the operation.
func Put(ctx context.Context, a *cli.App, c *client.Client, name string, put api.InstancePut, etag string) error {
	op, err := c.UpdateInstance(ctx, name, put, etag)
	return a.Await(ctx, c, op, err)
}

// Update applies change to the writable fields of an instance, retrying on conflict.
func Update(ctx context.Context, a *cli.App, c *client.Client, name string, change func(*api.InstancePut) error) error {
	return cli.RetryOnConflict(func() error {
		instance, etag, err := c.Instance(ctx, name)
		if err != nil {
			return err
		}
		if instance.Config == nil {
			instance.Config = api.ConfigMap{}
		}
		if err := change(&instance.InstancePut); err != nil {
			return err
		}
		return Put(ctx, a, c, name, instance.InstancePut, etag)
	})
}

// IsActive reports whether an instance with this status has processes.
func IsActive(status api.StatusCode) bool { return status != api.Stopped && status != api.ErrorStatus }

// SetState changes the state of an instance and waits for the operation. Starting a frozen instance resumes it.
func SetState(ctx context.Context, a *cli.App, c *client.Client, name string, put api.InstanceStatePut) error {
	if put.Action == "start" {
		instance, _, err := c.Instance(ctx, name)
		if err != nil {
			return err
		}
		if instance.StatusCode == api.Frozen {
			put.Action = "unfreeze"
		}
	}
	op, err := c.UpdateInstanceState(ctx, name, put)
	if err != nil {
		return err
	}
	// Only an operation that has started leaves a log; an immediate failure is explained by its message.
	started, notices := false, a.ShutdownNotices()
	ended, err := c.Wait(ctx, op, func(op *api.Operation) {
		started = started || !op.StatusCode.IsFinal()
		notices(op)
	})
	a.PrintWarnings(ended)
	switch {
	case errors.Is(err, context.Canceled):
		return cli.InterruptedError(op)
	case err != nil && started && !errors.Is(err, api.BadRequest) && !errors.Is(err, api.NotShutDown):
		return fmt.Errorf("%w\nTry `incus info --show-log %s` for more info", err, name)
	}
	return err
}

// SetEphemeral sets whether an instance is deleted when it stops.
func SetEphemeral(ctx context.Context, a *cli.App, c *client.Client, name string, ephemeral bool) error {
	return Update(ctx, a, c, name, func(put *api.InstancePut) error {
		put.Ephemeral = ephemeral
		return nil
	})
}
