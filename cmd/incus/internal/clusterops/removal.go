package clusterops

import (
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// removalOutage is how long FollowRemoval retries while the server cannot tell the state of a removal.
const removalOutage = 2 * time.Minute

// FollowRemoval sends the request that removes a member, and follows the removal to its end. A server stops waiting with
// api.Timeout while the member still hands over its replicas, images or roles. The request is repeated while that removal lasts:
// unlike a poll, it also gets the result from a server that is itself removed, and then trusts no remote client.
func FollowRemoval(ctx context.Context, a *cli.App, c *client.Client, name string, request func(context.Context) error) error {
	return WithMemberStatus(ctx, a, c, name, func(ctx context.Context) error {
		err := request(ctx)
		if !isRemovalOpen(err) {
			return err
		}
		return repeatRemoval(ctx, c, name, request)
	})
}

// repeatRemoval repeats the request for a removal that has begun, until a reply has its result.
func repeatRemoval(ctx context.Context, c *client.Client, name string, request func(context.Context) error) error {
	cluster, _, err := c.Cluster(ctx)
	isSelf := err == nil && (!cluster.Enabled || cluster.ServerName == name)
	pace := time.NewTicker(pollInterval)
	defer pace.Stop()
	for confirmed := time.Now(); ; <-pace.C {
		m, _, err := c.Member(ctx, name)
		if err == nil && !m.IsBeingRemoved() { // the request would begin another removal
			return api.Errorf(api.Conflict, "Member %q is not being removed: the removal was canceled or has not begun, "+
				"or another server has joined with that name", name).WithHint("see incus cluster list before you repeat the command")
		}
		if err == nil || isSelf || errors.Is(err, api.MemberNotFound) { // a member that a restore has dropped is not shown
			err = request(ctx)
		}
		hasLostTrust := isSelf && isAny(err, api.NotAuthorized, api.FingerprintMatch)
		switch {
		case err == nil, errors.Is(err, api.MemberNotFound), isSelf && isAny(err, api.NotClustered, api.MemberRemoved):
			return nil // it may have ended between two requests
		case ctx.Err() != nil:
			return api.AsError(err).WithHint("the removal continues; see incus cluster list")
		case errors.Is(err, api.Timeout) && isRemovalOpen(err):
			confirmed = time.Now()
		case !hasLostTrust && !isAny(err, api.OutcomeUnknown, api.NoQuorum, api.MemberBehind, api.ShuttingDown, api.Unavailable):
			return err
		case hasLostTrust, time.Since(confirmed) >= removalOutage:
			return api.Errorf(api.OutcomeUnknown, "The removal of member %q has an unknown result: %v", name, err).
				WithHint("see incus cluster list on a member that stays")
		}
	}
}

// isRemovalOpen reports whether the reply to a request leaves the result of the removal open.
func isRemovalOpen(err error) bool {
	return isAny(err, api.Timeout, api.OutcomeUnknown) && !errors.Is(err, api.KeyNotRotated)
}

func isAny(err error, reasons ...api.Reason) bool {
	return slices.ContainsFunc(reasons, func(reason api.Reason) bool { return errors.Is(err, reason) })
}
