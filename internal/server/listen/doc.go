// Package listen opens a server's listeners and keeps them open.
//
// A server listens on the configured addresses, and on one more while a join needs it. All HTTPS listeners of a
// server give the same answers. They also accept the connections of other members to the replicated store. When too
// many untrusted clients are connected, the oldest of their connections are closed, so that an administrator can always
// connect.
//
// The package knows nothing of routes, and does not identify clients: the handler tells it who they are.
package listen
