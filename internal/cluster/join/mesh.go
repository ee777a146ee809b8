package join

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/server/operations"
)

// A server with a token joins over the cluster's mesh, which also reaches members behind NAT. If that fails, or without a token, it
// joins at its cluster address, provided that it and each online member reach each other there. Its links follow when they can.

// findOnAnyPath is find after the server has tried to enter the mesh of its token.
func (a *attempt) findOnAnyPath(ctx context.Context) error {
	if a.token != nil && a.token.Mesh != nil {
		if err := a.enterMesh(ctx, a.token.Mesh); err != nil {
			return err
		}
	}
	if err := a.find(ctx); err != nil {
		return cmp.Or(a.noMesh, err)
	}
	return nil
}

// enterMesh connects this server to the members of a mesh, with the identity of its token. If the host or the network prevents that,
// it records the cause in a.noMesh.
func (a *attempt) enterMesh(ctx context.Context, mesh *api.Mesh) error {
	err := a.cfg.Mesh.Accept(ctx, a.token.Secret, mesh, a.req.ServerAddress)
	if errors.Is(err, api.TokenMalformed) || errors.Is(err, api.JoinRunning) || errors.Is(err, api.AlreadyClustered) {
		return err
	}
	a.noMesh, a.meshKey = err, ""
	if err == nil {
		a.meshKey, _ = a.cfg.Mesh.Invited()
	}
	return ctx.Err()
}

// askCluster runs the preflight. The token names only some members of a mesh, and may name none or former keys, so this server
// first connects to those of a report.
func (a *attempt) askCluster(ctx context.Context) (report *api.JoinReport, err error) {
	ask := func(req api.JoinRequest) error {
		return a.call(ctx, stepTimeout, func(ctx context.Context, cluster Cluster) (err error) {
			report, err = cluster.Preflight(ctx, req)
			return err
		})
	}
	req := a.joinRequest()
	if req.OnMesh {
		req.Address = "" // the member that answers may not be a peer yet, and could not dial back
	}
	if err := ask(req); err != nil {
		return nil, err
	}
	switch {
	case report.Mesh == nil && req.OnMesh:
		return nil, api.Errorf(api.JoinRefused, "The cluster no longer has the mesh of the join token").WithHint("issue a new token")
	case report.Mesh == nil:
		return report, nil
	}
	if err := a.choosePath(ctx, report.Mesh); err != nil {
		return nil, err
	}
	err = ask(a.joinRequest())
	return report, err
}

// choosePath leaves this server connected to all online members of a mesh, or outside it. It fails if neither path reaches them all.
func (a *attempt) choosePath(ctx context.Context, mesh *api.Mesh) error {
	if a.token != nil && (a.noMesh == nil || !hasKeysOf(mesh, a.token.Mesh)) {
		if err := a.enterMesh(ctx, mesh); err != nil {
			return err
		}
	}
	if a.meshKey != "" {
		a.noMesh = joinProblems(a.cfg.Mesh.Obstacles(ctx, mesh))
		if a.noMesh == nil {
			return nil
		}
		a.cfg.Mesh.Release(ctx)
		a.meshKey = ""
		if a.find(ctx) != nil {
			return a.noMesh
		}
	}
	for _, p := range mesh.Peers {
		if err := a.testDirectPath(ctx, p); err != nil {
			return cmp.Or(a.noMesh, err)
		}
	}
	return nil
}

// hasKeysOf reports whether the keys in a token are still those of the members.
func hasKeysOf(present, token *api.Mesh) bool {
	isPresent := func(p api.MeshPeer) bool {
		return slices.ContainsFunc(present.Peers, func(now api.MeshPeer) bool { return now.Key == p.Key })
	}
	return token != nil && slices.ContainsFunc(token.Peers, isPresent)
}

// testDirectPath fails unless a member is offline, or it and this server reach each other outside the mesh.
func (a *attempt) testDirectPath(ctx context.Context, p api.MeshPeer) error {
	if p.Offline {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	member := a.cfg.Connect(p.Address, a.found.Load().cert)
	report, err := member.Preflight(ctx, a.joinRequest())
	for err != nil && wait.Sleep(ctx, retryInterval) { // it may be restarting, or finishing its own join
		report, err = member.Preflight(ctx, a.joinRequest())
	}
	if err != nil {
		return api.Errorf(api.AddressUnreach, "This server cannot reach member %s at %s: %v", p.Name, p.Address, err).
			WithHint("open that port, or wait until the member is offline; one behind NAT needs a join token from incus cluster add")
	}
	return joinProblems(collect.Filter(report.Problems, func(problem api.Error) bool {
		return problem.Reason == api.AddressUnreach || problem.Reason == api.JoinRefused
	}))
}

// awaitLinks warns if this new member's links in the mesh do not come up.
func (a *attempt) awaitLinks(ctx context.Context) {
	if err := a.cfg.Mesh.AwaitLinks(ctx); err != nil {
		a.cfg.Log.Warn("this member has joined without its links in the mesh", "err", err)
		operations.FromContext(ctx).Notify(api.OperationWarning, err.Error())
	}
}
