// Package failover is the daemon's part of automatic failover; package lease has the protocol.
//
// As an owner, a member arms the leases of its protected instances, and keeps its guard informed and running. As a holder it
// gives promises, claims the instances of an owner that nobody hears, and takes them over. Any member answers the reads
// of guards. After a power failure of all members, a holder first waits for the owner to boot; see grace.go.
// An owner that shuts down leaves its instances to their holders; see release.go.
//
// A lease is armed only while its instance should run and has a complete replica. The package does not start or stop
// containers: the runners follow the rows.
package failover
