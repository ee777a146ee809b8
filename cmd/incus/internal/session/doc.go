// Package session implements discovery and authentication for servers that form a cluster.
//
// One server, the host, opens a session. The others, its guests, find it by multicast or by address and prove that they
// know its passphrase. The connection is then mutually authenticated, and the host sends each guest an ordinary join
// token. The package transports these messages and knows nothing of clusters.
//
// Nothing listens unless a session is open. An attacker without the passphrase learns only that a session exists, and
// can test one guess per connection, which the host rate-limits; see attemptInterval. Recorded connections reveal
// nothing, because both sides run CPace (package cpace) inside TLS.
package session
