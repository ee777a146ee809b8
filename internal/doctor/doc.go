// Package doctor gathers the evidence for a diagnosis of the cluster. Package findings interprets that evidence.
//
// On each member a Reporter describes the member's disk, certificates, Raft state and host, and probes its connections
// to the other members. A Doctor collects the reports of all members, adds the replicated state, and has each member
// commit a change. It needs no quorum, and its timeouts follow the round trips between the members.
//
// This package does the I/O of a diagnosis. The thresholds and the texts of findings are in package findings.
package doctor
