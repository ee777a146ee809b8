package state

import (
	"encoding/json"
	"time"

	"incusd/api"
)

// A Command is one change of the tables. Several may share one entry of the log.
type Command struct {
	// Kind is table and verb, such as "token.claim"; one of the Kind constants.
	Kind string `json:"kind"`
	// Version is that of Body's schema, from 1.
	Version int `json:"version"`
	// Request is an idempotency key chosen by the proposer. Commands with the same ID take effect once. A command
	// without an ID takes effect as often as it is in the log.
	Request string `json:"request"`
	// Time is the proposer's clock, and then the leader's, which replaces it; in UTC. It is the only clock that Apply
	// has.
	Time time.Time `json:"time"`
	// Requestor is the user or client that requested the change; nil for internal commands.
	Requestor *api.EventRequestor `json:"requestor,omitempty"`
	// Standing describes the credentials on which the requestor's permissions depend. Command version 2 introduced it.
	Standing api.Standing `json:"standing,omitzero"`
	// Audit is appended to the audit log atomically with the command's effect. Command version 2 introduced it.
	Audit *api.AuditEntry `json:"audit,omitempty"`
	// Origin is the ID of the member that proposed the command. Its events show it.
	Origin string          `json:"origin,omitempty"`
	Body   json.RawMessage `json:"body"`
}

// A Result is the outcome of one command: a value, or a rejection that is the same on every member.
type Result struct {
	// Value is the JSON of the command's result; empty if the command has none.
	Value json.RawMessage `json:"value,omitempty"`
	Err   *api.Error      `json:"error,omitempty"`
}

// An Event follows from an applied command. Every member emits it.
type Event struct {
	Time time.Time
	// Action and Source are those of a lifecycle event, such as "cluster-member-added"
	// and "/1.0/cluster/members/node2".
	Action, Source string
	// Project is that of the object; empty means the default one. Only events of instances have a Name.
	Project   string
	Name      string
	Context   map[string]any
	Requestor *api.EventRequestor
	// Origin is the ID of the member where it happened; empty for entries without one.
	Origin string
	// Token is set when the state of a token's operation changed. Action may then be empty.
	Token *Token
}

// Kinds of commands.
const (
	KindAuditRecord       = "audit.record"
	KindClusterInit       = "cluster.init"
	KindClusterEnable     = "cluster.enable"
	KindConfigSet         = "config.set"
	KindMemberUpdate      = "member.update"
	KindMemberCert        = "member.certificate"
	KindMemberAddress     = "member.address"
	KindMemberRename      = "member.rename"
	KindMemberLiveness    = "member.liveness"
	KindMemberRole        = "member.role"
	KindMemberStopping    = "member.stopping"
	KindMemberMaintenance = "member.maintenance"
	KindMemberAdmit       = "member.admit"
	KindMemberActivate    = "member.activate"
	KindMemberAbort       = "member.abort"
	KindMemberRemove      = "member.remove"
	KindMemberLeave       = "member.leave"
	KindClusterDisable    = "cluster.disable"
	KindClusterCert       = "cluster.certificate"
	KindClusterRecover    = "cluster.recover"
	KindClusterRestore    = "cluster.restore"
	KindClusterUpgrade    = "cluster.upgrade"
	KindMemberReadmit     = "member.readmit"
	KindTokenIssue        = "token.issue"
	KindTokenClaim        = "token.claim"
	KindTokenRevoke       = "token.revoke"
	KindTokenInvite       = "token.invite"
	KindTokenRedeem       = "token.redeem"
	KindLeaderElected     = "leader.elected"
	KindLeaderSweep       = "leader.sweep"
	KindCertificateAdd    = "certificate.add"
	KindCertificateUpdate = "certificate.update"
	KindCertificateRemove = "certificate.remove"
	KindEntityDefine      = "entity.define"
	KindEntityCreate      = "entity.create"
	KindEntityUpdate      = "entity.update"
	KindEntityRename      = "entity.rename"
	KindEntityDelete      = "entity.delete"
	KindEntityReport      = "entity.report"
	KindEntityRecover     = "entity.recover"
	KindOverlayReport     = "overlay.report"
	KindForwardCreate     = "forward.create"
	KindForwardUpdate     = "forward.update"
	KindForwardDelete     = "forward.delete"
	KindProfileCreate     = "profile.create"
	KindProfileUpdate     = "profile.update"
	KindProfileRename     = "profile.rename"
	KindProfileDelete     = "profile.delete"
	KindProjectCreate     = "project.create"
	KindProjectUpdate     = "project.update"
	KindProjectRename     = "project.rename"
	KindProjectDelete     = "project.delete"
	KindPasswordAttempt   = "password.attempt"
	KindTokenGrant        = "token.grant"
	KindGroupCreate       = "group.create"
	KindGroupUpdate       = "group.update"
	KindGroupRename       = "group.rename"
	KindGroupDelete       = "group.delete"
	KindImageCreate       = "image.create"
	KindImageUpdate       = "image.update"
	KindImageReplace      = "image.replace"
	KindImageDelete       = "image.delete"
	KindImageFiles        = "image.files"
	KindImageUse          = "image.use"
	KindImageAliasCreate  = "image-alias.create"
	KindImageAliasUpdate  = "image-alias.update"
	KindImageAliasRename  = "image-alias.rename"
	KindImageAliasDelete  = "image-alias.delete"
	KindWarningReport     = "warning.report"
	KindWarningStatus     = "warning.status"
	KindWarningDelete     = "warning.delete"
	KindInstanceCreate    = "instance.create"
	KindInstanceUpdate    = "instance.update"
	KindInstanceRename    = "instance.rename"
	KindInstancePower     = "instance.power"
	KindInstanceDelete    = "instance.delete"
	KindInstanceSettle    = "instance.settle"
	KindMoveBegin         = "move.begin"
	KindMoveSwitch        = "move.switch"
	KindMoveFinish        = "move.finish"
	KindMoveAbort         = "move.abort"
	KindMoveClean         = "move.clean"
	KindReplicaAssign     = "replica.assign"
	KindReplicaReport     = "replica.report"
	KindReplicaVerify     = "replica.verify"
	KindReplicaClean      = "replica.clean"
	KindReplicaPromote    = "replica.promote"
	KindReplicaActivate   = "replica.activate"
	KindReplicaReadiness  = "replica.readiness"
	KindReplicaRetry      = "replica.retry"
	KindReplicaTakeover   = "replica.takeover"
	KindDivergedSettle    = "diverged.settle"
	KindDivergedRecover   = "diverged.recover"
	KindDivergedDiscard   = "diverged.discard"
	KindLeaseChange       = "lease.change"
	KindInstanceAssign    = "instance.assign"
	KindInstanceRebuild   = "instance.rebuild"
	KindInstanceRecover   = "instance.recover"
	KindInstanceRestore   = "instance.restore"
	KindSnapshotCreate    = "snapshot.create"
	KindSnapshotAdd       = "snapshot.add"
	KindSnapshotSettle    = "snapshot.settle"
	KindSnapshotDelete    = "snapshot.delete"
	KindSnapshotRename    = "snapshot.rename"
	KindSnapshotUpdate    = "snapshot.update"
)

// CommandVersion is the newest set of commands and rules that this build can apply. Members exchange theirs when they
// connect. When all members support a newer one, the leader writes that into their rows; see ClusterUpgrade.
//
// Version 1 is that of commit 450886d, version 2 that of 919139c, and version 3 that of 8d79d80.
const CommandVersion = 4

// A Server is one entry of Raft's committed configuration.
type Server struct {
	ID    string `json:"id"`
	Voter bool   `json:"voter"`
}
