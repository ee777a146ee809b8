package peer

import (
	"context"
	"net/http"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// Transports returns the transport that reaches a member, shows this server's certificate, and accepts no other server.
// Pool.To is one.
type Transports func(*state.Member) http.RoundTripper

// An Endpoint is a call between members. The package that serves it declares it once, and both the route table and the callers
// use that declaration, so the compiler checks that they agree on the types.
type Endpoint[Request, Reply any] struct{ Method, Path string }

// None is the request or the reply of an Endpoint that has none.
type None struct{}

// Ping only shows that a member responds.
var Ping = Get[None]("/")

// Get declares an endpoint without a request body.
func Get[Reply any](path string) Endpoint[None, Reply] {
	return Endpoint[None, Reply]{http.MethodGet, path}
}

// Post declares an endpoint whose request is sent as JSON.
func Post[Request, Reply any](path string) Endpoint[Request, Reply] {
	return Endpoint[Request, Reply]{http.MethodPost, path}
}

// With returns the endpoint with a path element or a query appended. The suffix must be escaped already.
func (e Endpoint[Request, Reply]) With(suffix string) Endpoint[Request, Reply] {
	e.Path += suffix
	return e
}

// Call calls the endpoint on a member. It fails as Do does.
func (e Endpoint[Request, Reply]) Call(ctx context.Context, to Transports, m *state.Member, request Request) (reply Reply, err error) {
	call := Call{Method: e.Method, Address: m.Address, Path: e.Path, Agent: Agent}
	if !IsNone[Request]() {
		call.Body = request
	}
	var out any
	if !IsNone[Reply]() {
		out = &reply
	}
	err = Do(ctx, to(m), call, out)
	return reply, err
}

// CallAll calls the endpoint on several members concurrently, and returns the replies of those that have answered without an
// error before ctx ends.
func (e Endpoint[Request, Reply]) CallAll(
	ctx context.Context, to Transports, members []*state.Member, request Request,
) map[*state.Member]Reply {
	replies := map[*state.Member]Reply{}
	for _, result := range All(members, func(m *state.Member) (Reply, error) { return e.Call(ctx, to, m, request) }) {
		if result.Err == nil {
			replies[result.Member] = result.Value
		}
	}
	return replies
}

// CallEach is All for an endpoint. For the member self it calls local instead, and an offline member fails with api.MemberOffline
// without a call.
func (e Endpoint[Request, Reply]) CallEach(
	ctx context.Context, to Transports, members []*state.Member, request Request, self string, local func() (Reply, error),
) []Result[Reply] {
	return All(members, func(m *state.Member) (none Reply, err error) {
		switch {
		case m.ID == self:
			return local()
		case m.Offline:
			return none, api.MemberOffline
		}
		return e.Call(ctx, to, m, request)
	})
}

// IsNone reports whether T is None.
func IsNone[T any]() bool {
	_, none := any(new(T)).(*None)
	return none
}

// A Result is what a function has returned for one member.
type Result[T any] struct {
	Member *state.Member
	Value  T
	Err    error
}

// All runs do for all members concurrently, and returns the results in the order of the members.
func All[T any](members []*state.Member, do func(*state.Member) (T, error)) []Result[T] {
	return wait.All(members, func(m *state.Member) Result[T] {
		value, err := do(m)
		return Result[T]{m, value, err}
	})
}
