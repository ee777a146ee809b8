package instance

import (
	"context"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

// A remoteCopy is a prepared copy of an instance to another remote.
type remoteCopy struct {
	*cli.RemotePair
	// name is that of the source: INSTANCE or INSTANCE/SNAPSHOT.
	name string
	post api.InstancesPost
	// isMove says that the source is deleted afterwards.
	isMove bool
}

// isOtherRemote reports whether two valid arguments name different remotes. An omitted destination is on the source's.
func isOtherRemote(a *cli.App, source, destination string) bool {
	from, _, _ := a.ParseRemote(source)
	to, _, _ := a.ParseRemote(destination)
	return destination != "" && from != to
}

// prepareRemoteCopy reads the source, and builds the request for a copy called copied.
func prepareRemoteCopy(ctx context.Context, a *cli.App, source, destination, copied string, f copyFlags) (r remoteCopy, err error) {
	if _, r.name, err = a.ParseRemote(source); err != nil {
		return r, err
	}
	if r.RemotePair, err = a.ConnectPair(ctx, source, destination, f.mode, f.project); err != nil {
		return r, err
	}
	if r.post, err = copyRequest(ctx, r.Source, r.name); err != nil {
		return r, err
	}
	if err := applyCopyFlags(ctx, r.Target, &r.post.InstancePut, f); err != nil {
		return r, err
	}
	r.post.Name = copied
	r.post.Source = f.sourceOptions(r.post.Devices)
	r.Target, err = cli.WithTarget(ctx, r.Target, f.target)
	return r, err
}

func (r remoteCopy) transfer(ctx context.Context) error {
	return r.Copy("Transferring instance", func(c client.RemoteCopy) error {
		c.Intent = api.IntentCopy
		if r.isMove {
			c.Intent, c.Verify = api.IntentMove, true
		}
		return c.Instance(ctx, r.name, r.post)
	})
}

// copyToRemote is copyInstance between different remotes.
func copyToRemote(ctx context.Context, a *cli.App, source, destination, copied string, f copyFlags) error {
	r, err := prepareRemoteCopy(ctx, a, source, destination, copied, f)
	if err != nil {
		return err
	}
	if err := copyOrRefresh(ctx, a, r.Target.WithTarget(""), &r.post, f, func() error { return r.transfer(ctx) }); err != nil {
		return err
	}
	instance, _, _ := strings.Cut(r.name, "/")
	instanceops.ReadAttachments(ctx, a, r.Source, source, instance).WarnNotCopied(destination, f.project, r.post.Devices)
	return nil
}
