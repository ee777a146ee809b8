// Package state holds the replicated tables of a cluster and the commands that change them.
//
// It owns what every member must agree on:
//   - the cluster, its members and their groups, join tokens, trusted certificates and the server configuration
//   - projects, profiles, storage pools, volumes, networks, overlay addresses and network forwards
//   - images, instances, snapshots, moves, replication and the leases of automatic failover
//   - warnings and the audit log
//
// Apply is a pure function of state and command: the package uses no clock, randomness, network or disk. The proposer
// resolves anything that depends on them, and records it in the command. DESIGN.md describes how commands, tables and
// features are declared, and has the steps to add one.
//
// A log entry holds one or more commands. Each is applied in its own transaction, and either takes effect or is
// rejected. A rejected command is rolled back, and its error, which is the same on every member, is its result. A few
// rejections have a side effect; see refusal. Readers see only whole entries. All readers of a View share its
// immutable records: copy a record before modifying it.
//
// Invariants:
//   - For each member name there is at most one join token that has not ended, and a server claims at most one token.
//   - A joining server holds a claim: the token of its row has not ended, and is claimed by the row's fingerprint,
//     until the row is gone or active.
//   - Every member is in at least one cluster group, and all groups that it is in exist.
//   - No two members have the same ID, number, name, address or fingerprint. Only a server that joins to replace a
//     member may have the name and the address of that member.
//   - At most one member or client consumes a token, and the token's secret is erased when it ends.
//   - A request takes effect once. After its ID has been evicted, that depends on Command.Since.
package state
