package api

import "time"

// This file describes how the members see the cluster and each other. Incus does not have these calls.

// A MemberReport describes a member's health and its connectivity to the others: GET /internal/cluster/report. Times
// that are compared between members are durations, because the members' clocks may differ.
type MemberReport struct {
	// Name is empty while the server is not a member.
	Name    string `json:"name" yaml:"name"`
	ID      string `json:"id" yaml:"id"`
	Address string `json:"address" yaml:"address"`
	// Version is that of the protocol, and Build that of the daemon itself.
	Version string `json:"version" yaml:"version"`
	Build   string `json:"build,omitempty" yaml:"build,omitempty"`
	// CommandVersion is the highest version of the store's commands that the member can apply.
	CommandVersion int `json:"command_version" yaml:"command_version"`
	// Time is the member's wall clock when it responded. TookMS is how long the report took to prepare.
	Time          time.Time `json:"time" yaml:"time"`
	TookMS        float64   `json:"took_ms" yaml:"took_ms"`
	UptimeSeconds int64     `json:"uptime_seconds" yaml:"uptime_seconds"`
	// Process is different for each start of a daemon. If two servers answer with the same ID but different
	// processes, one is a copy of the other.
	Process string `json:"process,omitempty" yaml:"process,omitempty"`
	// ShutOut says why the member is fenced or removed; empty while it participates in the cluster.
	ShutOut string `json:"shut_out,omitempty" yaml:"shut_out,omitempty"`
	// ShutOutReason is the reason code for ShutOut.
	ShutOutReason Reason `json:"shut_out_reason,omitempty" yaml:"shut_out_reason,omitempty"`
	// AddressProblem says why the member's host does not have its address.
	AddressProblem string `json:"address_problem,omitempty" yaml:"address_problem,omitempty"`
	// TemporaryAddress is set if the kernel will remove the member's address from its host.
	TemporaryAddress *TemporaryAddress `json:"temporary_address,omitempty" yaml:"temporary_address,omitempty"`
	// ListensOnAll is true if the member listens on a wildcard address, so that a router may translate its address.
	ListensOnAll bool `json:"listens_on_all,omitempty" yaml:"listens_on_all,omitempty"`
	// UnknownCaller is the IP address of a server that claims to be a member, and that this member rejects because it does
	// not know its certificate. It is set only while this member has no leader.
	UnknownCaller string `json:"unknown_caller,omitempty" yaml:"unknown_caller,omitempty"`
	// NeverSynced is true if the member has not caught up with any leader since its daemon started.
	NeverSynced bool `json:"never_synced,omitempty" yaml:"never_synced,omitempty"`
	// Voters has the names of the voters according to the member's log.
	Voters []string `json:"voters,omitempty" yaml:"voters,omitempty"`
	// Raft is nil while the replicated store is being opened.
	Raft         *MemberRaft         `json:"raft" yaml:"raft"`
	Disk         MemberDisk          `json:"disk" yaml:"disk"`
	Pauses       MemberPauses        `json:"pauses" yaml:"pauses"`
	Certificates []MemberCertificate `json:"certificates" yaml:"certificates"`
	// PendingReboot is why the member's host needs a reboot. CanReboot says that a rollout could perform it.
	PendingReboot string `json:"pending_reboot,omitempty" yaml:"pending_reboot,omitempty"`
	CanReboot     bool   `json:"can_reboot,omitempty" yaml:"can_reboot,omitempty"`
	// Host is nil if the member's build does not check its host.
	Host *MemberHost `json:"host,omitempty" yaml:"host,omitempty"`
	// Mesh is nil unless the member is part of a mesh.
	Mesh *MeshMember `json:"mesh,omitempty" yaml:"mesh,omitempty"`
	// RoundTripMS is the longest round trip between members that the member knows. The timeouts of its probes follow it.
	RoundTripMS *float64 `json:"round_trip_ms,omitempty" yaml:"round_trip_ms,omitempty"`
	// Peers are the other members that this one has tried to reach. In a small cluster these are all; in a large one
	// they are the voters, the stand-bys and the member that asked.
	Peers []PeerReach `json:"peers" yaml:"peers"`
	// Tunnels has the probes of the overlays' tunnels to those members.
	Tunnels []TunnelReach `json:"tunnels,omitempty" yaml:"tunnels,omitempty"`
	// DeadTargets has the targets of network forwards that lead nowhere from this member.
	DeadTargets []DeadTarget `json:"dead_targets,omitempty" yaml:"dead_targets,omitempty"`
	// WithheldAddresses has the listen addresses of forwards that this member does not announce, because it reaches another member
	// there in the mesh.
	WithheldAddresses []string `json:"withheld_addresses,omitempty" yaml:"withheld_addresses,omitempty"`
	// Outages has the member's instances that should run, and do not. Releases before 0.6.0 omit it.
	Outages []InstanceOutage `json:"outages,omitempty" yaml:"outages,omitempty"`
}

// TunnelReach is the result of a probe through an overlay's tunnel to another member.
type TunnelReach struct {
	Network string `json:"network" yaml:"network"`
	// Member is the other member's name. Address and Port are those of its end of the tunnel.
	Member  string `json:"member" yaml:"member"`
	Address string `json:"address" yaml:"address"`
	Port    int    `json:"port" yaml:"port"`
	Reached bool   `json:"reached" yaml:"reached"`
	// MTU is the network's. PathMTU is the largest IP packet up to that size that passed; 0 if ping is not answered.
	MTU     int `json:"mtu" yaml:"mtu"`
	PathMTU int `json:"path_mtu" yaml:"path_mtu"`
	// Detail says why the probe could not be run; empty if it was.
	Detail string `json:"detail,omitempty" yaml:"detail,omitempty"`
}

// DeadTarget is a target of a network forward at which nothing answers, and which is not the fixed address of an instance.
type DeadTarget struct {
	Project string `json:"project" yaml:"project"`
	Network string `json:"network" yaml:"network"`
	Listen  string `json:"listen_address" yaml:"listen_address"`
	// Target is empty if the forward has no target at all.
	Target      string `json:"target_address" yaml:"target_address"`
	ClusterWide bool   `json:"cluster_wide" yaml:"cluster_wide"`
}

// MemberHost is the result of a member's checks of its host.
type MemberHost struct {
	Problems []HostProblem `json:"problems,omitempty" yaml:"problems,omitempty"`
	// Pending is true until the first check has finished.
	Pending bool `json:"pending,omitempty" yaml:"pending,omitempty"`
	// AgeMS is the age of an earlier result, which is used if a new check takes too long; 0 for a new one.
	AgeMS float64 `json:"age_ms,omitempty" yaml:"age_ms,omitempty"`
}

// A HostProblem keeps containers on a host from starting, being confined or reaching the network, or affects one of its
// storage pools. Severity and Code are as in a Finding.
type HostProblem struct {
	Severity string `json:"severity" yaml:"severity"`
	Code     string `json:"code" yaml:"code"`
	Cause    string `json:"cause" yaml:"cause"`
	Remedy   string `json:"remedy" yaml:"remedy"`
	// NetworkID is set if the problem concerns one network.
	NetworkID string `json:"network_id,omitempty" yaml:"network_id,omitempty"`
	// PoolID is set if the problem concerns one storage pool.
	PoolID string `json:"pool_id,omitempty" yaml:"pool_id,omitempty"`
}

// MemberRaft is the member's Raft state.
type MemberRaft struct {
	// State is leader, follower, candidate or shutdown.
	State         string `json:"state" yaml:"state"`
	Term          uint64 `json:"term" yaml:"term"`
	LastIndex     uint64 `json:"last_index" yaml:"last_index"`
	CommitIndex   uint64 `json:"commit_index" yaml:"commit_index"`
	AppliedIndex  uint64 `json:"applied_index" yaml:"applied_index"`
	SnapshotIndex uint64 `json:"snapshot_index" yaml:"snapshot_index"`
	// Leader is the name of the member that this one follows. If it is empty, there has been no leader for
	// NoLeaderMS.
	Leader     string `json:"leader" yaml:"leader"`
	NoLeaderMS int64  `json:"no_leader_ms" yaml:"no_leader_ms"`
	// ElectionTimeoutMS is the member's election timeout.
	ElectionTimeoutMS int64 `json:"election_timeout_ms,omitempty" yaml:"election_timeout_ms,omitempty"`
}

// MemberDisk is the disk of a member's state directory.
type MemberDisk struct {
	// Writes is how many recent writes to Raft's log the following numbers are based on.
	Writes int     `json:"writes" yaml:"writes"`
	P50MS  float64 `json:"p50_ms" yaml:"p50_ms"`
	P99MS  float64 `json:"p99_ms" yaml:"p99_ms"`
	MaxMS  float64 `json:"max_ms" yaml:"max_ms"`
	// StalledMS is the age of the write in progress; 0 if there is none.
	StalledMS float64 `json:"stalled_ms" yaml:"stalled_ms"`
	// TotalBytes is 0 if the file system's size could not be read.
	FreeBytes  uint64 `json:"free_bytes" yaml:"free_bytes"`
	TotalBytes uint64 `json:"total_bytes" yaml:"total_bytes"`
	// Full is true if the file system has no blocks or no inodes left, so that the database depends on its reserve.
	Full bool `json:"full,omitempty" yaml:"full,omitempty"`
}

// MemberPauses describes recent scheduling delays of the member's daemon: it waited for a CPU or for memory, or was
// stopped.
type MemberPauses struct {
	// Count is the number of samples.
	Count int     `json:"count" yaml:"count"`
	P90MS float64 `json:"p90_ms" yaml:"p90_ms"`
	P99MS float64 `json:"p99_ms" yaml:"p99_ms"`
}

// Kinds of certificates in a MemberReport.
const (
	ServerCertificate  = "server"
	ClusterCertificate = "cluster"
)

// MemberCertificate is a certificate that a member presents.
type MemberCertificate struct {
	// Kind is ServerCertificate or ClusterCertificate.
	Kind        string    `json:"kind" yaml:"kind"`
	Fingerprint string    `json:"fingerprint" yaml:"fingerprint"`
	NotBefore   time.Time `json:"not_before" yaml:"not_before"`
	NotAfter    time.Time `json:"not_after" yaml:"not_after"`
}

// Kinds of problems when a member is called.
const (
	// ReachRefused: the machine answers, but nothing listens at the address.
	ReachRefused = "refused"
	// ReachTimeout: nothing comes back at all.
	ReachTimeout = "timeout"
	// ReachSilent: the connection is accepted, but nothing more comes.
	ReachSilent = "silent"
	// ReachWrongServer: another server has that address.
	ReachWrongServer = "wrong_server"
	// ReachRejected: the right server answers, but it does not accept the caller as a member.
	ReachRejected = "rejected"
	// ReachFailed: something else, such as a name that cannot be resolved.
	ReachFailed = "failed"
)

// PeerReach says whether a member can currently reach another one.
type PeerReach struct {
	Name    string  `json:"name" yaml:"name"`
	ID      string  `json:"id" yaml:"id"`
	Address string  `json:"address" yaml:"address"`
	Reached bool    `json:"reached" yaml:"reached"`
	TookMS  float64 `json:"took_ms" yaml:"took_ms"`
	// Heartbeats is the number of recently answered heartbeats; 0 unless the reporting member is the leader.
	// HeartbeatP90MS is the 90th percentile of their latency.
	Heartbeats     int     `json:"heartbeats,omitempty" yaml:"heartbeats,omitempty"`
	HeartbeatP90MS float64 `json:"heartbeat_p90_ms,omitempty" yaml:"heartbeat_p90_ms,omitempty"`
	// Problem classifies the failure, and Detail is its message. Both are empty if the member is reachable.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
	Detail  string `json:"detail,omitempty" yaml:"detail,omitempty"`
	// Hint is the next step if name resolution is the cause of the failure; empty otherwise.
	Hint string `json:"hint,omitempty" yaml:"hint,omitempty"`
	// DroppedMTU is set if the member has answered only in small packets. It is the size of the IP packets that were lost.
	DroppedMTU int `json:"dropped_mtu,omitempty" yaml:"dropped_mtu,omitempty"`
}

// A WriteCheck is the outcome of a change without effect that a member has proposed.
type WriteCheck struct {
	// Committed is true if the cluster has committed the change, and the member has applied it.
	Committed bool    `json:"committed" yaml:"committed"`
	TookMS    float64 `json:"took_ms" yaml:"took_ms"`
	// Reason and Detail are those of the error. Both are empty after a success.
	Reason Reason `json:"reason,omitempty" yaml:"reason,omitempty"`
	Detail string `json:"detail,omitempty" yaml:"detail,omitempty"`
}

// Severities of a finding.
const (
	// SeverityError: something does not work, and somebody must act.
	SeverityError = "error"
	// SeverityWarning: something will stop working, or works badly.
	SeverityWarning = "warning"
	// SeverityNotice: something to know about.
	SeverityNotice = "notice"
)

// A Finding is a problem that the doctor has found in a cluster.
type Finding struct {
	Severity string `json:"severity" yaml:"severity"`
	// Code is stable; docs/reference/findings.md lists them.
	Code string `json:"code" yaml:"code"`
	// Members are the names of the affected members. It is empty if the whole cluster is affected.
	Members []string `json:"members" yaml:"members"`
	// Cause is one sentence. NextStep is the recommended command or action.
	Cause    string `json:"cause" yaml:"cause"`
	NextStep string `json:"next_step" yaml:"next_step"`
	// Project and Instance name the instance that is down (instance_down), or that should be moved (group_shares_member).
	Project  string `json:"project,omitempty" yaml:"project,omitempty"`
	Instance string `json:"instance,omitempty" yaml:"instance,omitempty"`
	// A warning reports the same problem if it has this code and entity ID, and its location is the only one of Members, or
	// both are empty.
	WarningCode string `json:"warning_code,omitempty" yaml:"warning_code,omitempty"`
	EntityID    string `json:"entity_id,omitempty" yaml:"entity_id,omitempty"`
}

// A DiagnosedMember is a member with its report, or with the reason why there is none.
type DiagnosedMember struct {
	Name    string `json:"name" yaml:"name"`
	ID      string `json:"id" yaml:"id"`
	Address string `json:"address" yaml:"address"`
	// Role is voter, stand-by or spare.
	Role    string `json:"role" yaml:"role"`
	Offline bool   `json:"offline" yaml:"offline"`
	// OfflineSince is the leader's last contact with the member; absent while it is online.
	OfflineSince time.Time     `json:"offline_since,omitzero" yaml:"offline_since,omitempty"`
	Report       *MemberReport `json:"report" yaml:"report"`
	// Problem classifies the failure, and Detail is its message. Both are empty if there is a report.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
	Detail  string `json:"detail,omitempty" yaml:"detail,omitempty"`
	// Write is absent if the member has not reported, or if too few voters have.
	Write *WriteCheck `json:"write,omitempty" yaml:"write,omitempty"`
	// ClockOffsetMS is how far the member's clock is ahead of the diagnosing member's; null if unknown. ClockErrorMS is
	// its margin of error.
	ClockOffsetMS *float64 `json:"clock_offset_ms" yaml:"clock_offset_ms"`
	ClockErrorMS  float64  `json:"clock_error_ms" yaml:"clock_error_ms"`
}

// A Diagnosis is GET /internal/cluster/doctor.
type Diagnosis struct {
	CheckedAt time.Time `json:"checked_at" yaml:"checked_at"`
	// By is the member that ran the diagnosis.
	By string `json:"by" yaml:"by"`
	// Stale is true if that member could not reach a leader, and used its local database.
	Stale   bool              `json:"stale" yaml:"stale"`
	Members []DiagnosedMember `json:"members" yaml:"members"`
	// Findings are ordered by descending severity. The list is empty if nothing is wrong.
	Findings []Finding `json:"findings" yaml:"findings"`
	// Notes has limitations of hosts that affect no existing instance.
	Notes []Finding `json:"notes,omitempty" yaml:"notes,omitempty"`
	// Losses has the effect of each online member's failure. It is set for the parameter losses=true, if there is a quorum.
	Losses []MemberLoss `json:"losses,omitempty" yaml:"losses,omitempty"`
	// Checked lists the checks that were run.
	Checked []string `json:"checked" yaml:"checked"`
}

// A TemporaryAddress explains why a member will lose its address.
type TemporaryAddress struct {
	Cause string `json:"cause" yaml:"cause"`
	// Replacement is an address of the same interface that lasts, with the port. It is empty if there is none.
	Replacement string `json:"replacement,omitempty" yaml:"replacement,omitempty"`
}

// ClusterHealth is the leader's view of each member: GET /internal/cluster/health.
type ClusterHealth struct {
	// From is the member that reports: the leader or, without one, the member that received the request. Leader is then
	// empty.
	From   string `json:"from" yaml:"from"`
	Leader string `json:"leader" yaml:"leader"`
	Term   uint64 `json:"term" yaml:"term"`
	// LastIndex is the index of the newest entry in From's log.
	LastIndex uint64         `json:"last_index" yaml:"last_index"`
	Members   []MemberHealth `json:"members" yaml:"members"`
}

// MemberHealth is the reporting member's view of another member.
type MemberHealth struct {
	Name string `json:"name" yaml:"name"`
	// Role is leader, voter, stand-by or spare.
	Role string `json:"role" yaml:"role"`
	// Build is the version of the member's daemon when it last answered; empty if that is not known.
	Build string `json:"build,omitempty" yaml:"build,omitempty"`
	// MatchIndex is the newest entry that is known to be in the member's log. Lag is how many entries are missing
	// there. Both are null if that is not known.
	MatchIndex *uint64 `json:"match_index" yaml:"match_index"`
	Lag        *uint64 `json:"lag" yaml:"lag"`
	// LastContactMS is how long ago the member last answered; null if it never did.
	LastContactMS *int64 `json:"last_contact_ms" yaml:"last_contact_ms"`
	// OfflineSince is absent while the member is online.
	OfflineSince time.Time `json:"offline_since,omitzero" yaml:"offline_since,omitempty"`
}
