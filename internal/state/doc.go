// Package state holds the replicated tables of a cluster and the commands that change them.
//
// It owns what every member must agree on: the cluster itself, its members and their groups, tokens, the server
// configuration, trusted client certificates, projects, profiles, storage pools, volumes, networks and warnings.
// Apply is a pure function of state and command: the package uses no clock, no random numbers, no network and no
// disk. Whatever depends on these is decided before and stands in the command.
//
// One entry of the log holds one or more commands. Each is applied in a transaction of its own, and either takes
// effect or is refused. A refusal is rolled back, is the same on every member, and is the command's result. A few
// refusals change something all the same; see refusal. Readers only see whole entries. All readers of a View share
// its records, which never change: copy a record before you change it.
//
// What always holds:
//   - For each member name there is at most one join token that has not ended, and a server claims at most one token.
//   - A joining server holds a claim: the token of its row has not ended, and is claimed by the row's fingerprint,
//     until the row is gone or active.
//   - Every member is in at least one cluster group, and all groups that it is in exist.
//   - No two members have the same ID, number, name, address or fingerprint. Only a server that joins to replace a
//     member may have the name and the address of that member.
//   - At most one member or client uses up a token, and the token's secret is forgotten when it ends.
//   - A request takes effect once, for as long as its ID is remembered; see MaxRequests.
package state
