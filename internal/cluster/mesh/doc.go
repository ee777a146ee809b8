// Package mesh connects the members by WireGuard, with keys that follow membership.
//
// The cluster state is the directory of the mesh. Each member keeps its last copy in the local store, with its private key and the
// endpoints that have worked, so the mesh comes up before Raft, and heals without a quorum. A member reaches no other over a
// third. DESIGN.md has the reasons.
package mesh
