// Package acls enforces the network ACLs of the replicated state on this member.
//
// A pure plan translates the local view into the desired state of the host, so enforcement needs no quorum. It is independent
// of the instances' runners: a busy or failing one delays no rule. A runner calls Refresh before it plugs a NIC, and the host
// then refuses a NIC whose rules it cannot install. internal/host/network/DESIGN.md describes the rules.
package acls
