// Package client is a typed Go client for the REST API, over the daemon's unix socket or over HTTPS with a pinned
// certificate. See docs/reference/go-client.md for using it from another module.
//
// A server error is returned as an *api.Error, or as a *RefusedError if it lists several problems. Both carry a reason,
// so errors.Is(err, api.TokenExpired) works on errors received from the server.
//
// Every call takes a context, and a request times out after Options.Timeout. If a timed-out request may have changed
// state, the error has the reason api.OutcomeUnknown. The client never uses an HTTP proxy, because it talks to cluster
// members.
//
// A Client is safe for concurrent use. The package implements only the protocol: it never prompts or prints.
package client
