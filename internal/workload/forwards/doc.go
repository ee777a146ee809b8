// Package forwards implements network forwards: DNAT from a listen address to addresses in a bridge's subnet.
//
// A forward of one member is a set of rules on that member. A cluster-wide forward has its rules on every member, and its
// listen address floats: the member that runs the target adds it to an interface and announces it, so that the target sees
// the client's address. Any other member that receives such traffic masquerades it into the overlay, after it has applied
// the target's ACLs.
//
// The Service changes the rows, and waits for the members. Each member's Reconciler derives its rules and addresses from
// the local view. They outlive the daemon, and are recorded on disk before they are created. The holder of an address
// depends only on the replicated state, never on liveness: a member whose daemon is down still serves its forwards.
package forwards
