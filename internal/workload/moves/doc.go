// Package moves relocates instances and custom volumes to another member, pool or project.
//
// The source drives a move: it has the target check it, records it, sends the data, and asks the target to switch. The target
// proposes the switch, which changes the owner in one log entry, and starts the container. See state.Move for the phases.
//
// Invariants:
//
//   - The row of a move exists before any data is written, and names everything that the move may leave over.
//   - Only the log decides the outcome. A source that has asked for the switch starts nothing until it has read the outcome,
//     and a mark in its local store keeps a stale view from doing so after a restart.
//   - The source asks for the switch only after a comparison has found the target's copy equal to it, for every volume and
//     snapshot that the switch relocates.
//   - The source's data is deleted only in the phase done, and the target's only in the phase aborted.
//   - Rounds of replication run beside a move until its downtime. A move deletes no checkpoint of the replica.
//   - A move that no request drives any more is aborted, unless it has switched.
//
// The package knows nothing of containers, which [Instances] stops and starts, nor of authorization.
package moves
