// Package raftstore is the replicated store: it keeps the cluster's state the same on all members. It runs
// hashicorp/raft, and applies the committed entries of Raft's log to the tables of package state. One member's
// copy of the store, with its log and snapshots, is called its local database.
//
// Raft's library leaves much to its users, and this package adds it:
//   - connections between members, with mutual TLS (Endpoint, Link)
//   - changes and linearizable reads from any member (Propose, Read), and a view of the cluster without a quorum
//     (ReadOrStale, ReadOrOffline)
//   - the end of a member's part in the cluster, by its removal or by a recovery (Excluded)
//   - checks of the log (raft-boltdb) and the snapshots at each start, and the means to read and build a local database while
//     no daemon runs (ReadCopy, Build)
//
// What always holds:
//   - An acknowledged command is committed. Every Read that begins later sees it, on any member.
//   - When Propose succeeds, the proposing member has applied the command.
//   - A member that is behind is not taken for one without a quorum.
//   - A leader that cannot commit does not remain the leader.
//   - A request takes effect once, however often it is sent again.
//   - No call waits for ever for a leader: without a quorum it fails with api.NoQuorum, and if the answer to a change
//     was lost, with api.OutcomeUnknown.
//   - If a local database is damaged or was written by a newer version, or if the disk is full, Open refuses it with the
//     reason. It is never reset.
//
// The package knows entries, indexes, and the members with their addresses and keys. It does not know what a token
// means, nor HTTP.
package raftstore
