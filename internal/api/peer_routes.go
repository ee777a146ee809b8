package api

import (
	"context"
	"time"

	"incusd/internal/peer"
	"incusd/internal/state"
)

// askTimeout is how long the other members may take for their part of a list.
const askTimeout = time.Second

// serve returns the route of an endpoint that only members may call.
func serve[Request, Reply any](e peer.Endpoint[Request, Reply], scope Scope, handle func(*Server, *call, Request) (Reply, error)) Route {
	return Route{e.Method, e.Path, Member, scope, func(s *Server, c *call) (_ reply, err error) {
		var request Request
		if !peer.IsNone[Request]() {
			if request, err = decode[Request](c); err != nil {
				return reply{}, err
			}
		}
		result, err := handle(s, c, request)
		if peer.IsNone[Reply]() {
			return empty, err
		}
		return reply{metadata: result}, err
	}}
}

// askAll is askWithin for askTimeout.
func askAll[T any](ctx context.Context, s *Server, members []*state.Member, get peer.Endpoint[peer.None, T]) map[*state.Member]T {
	return askWithin(ctx, s, askTimeout, members, get)
}

// askWithin calls an endpoint on all members concurrently, and returns the answers by member. It leaves out members that do not
// answer within limit: a list without their part is better than no list.
func askWithin[T any](
	ctx context.Context, s *Server, limit time.Duration, members []*state.Member, get peer.Endpoint[peer.None, T],
) map[*state.Member]T {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return get.CallAll(ctx, s.cfg.Peer, members, peer.None{})
}

// responds reports whether m is this member, or answers within limit.
func (s *Server) responds(ctx context.Context, m *state.Member, limit time.Duration) bool {
	return m.ID == s.cfg.Store.ID() || len(askWithin(ctx, s, limit, []*state.Member{m}, peer.Ping)) > 0
}
