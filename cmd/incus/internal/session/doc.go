// Package session lets servers find each other that shall become one cluster.
//
// One server opens a session, the host; the others, its guests, find it by multicast or by an address, and show that they
// know the session's passphrase. From then on both ends can trust each other, and the host gives each guest an ordinary
// join token. The package carries what they say; what a cluster is, it does not know.
//
// Nothing listens while no session is open. Whoever does not know the passphrase learns no more than that there is a
// session. He can test one guess with each connection, of which the host takes a limited number; see attemptInterval.
// Recorded connections tell nothing, since both sides agree on a key with CPace (package cpace), inside of TLS.
package session
