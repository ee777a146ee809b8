// Package doctor gathers the evidence for a diagnosis of the cluster. Package findings interprets that evidence.
//
// On each member a Reporter describes the member's disk, certificates, Raft state and host, and probes its connections
// to the other members. A Doctor collects the reports of all members, and adds the replicated state. It answers within
// two seconds, even without a quorum.
//
// This package does the I/O of a diagnosis. The thresholds and the texts of findings are in package findings.
package doctor
