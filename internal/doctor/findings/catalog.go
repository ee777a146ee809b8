package findings

import (
	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// Codes of the warnings that have no finding of their own.
const (
	InstanceCrashed   Code = "instance_crashed"
	InstanceRestarted Code = "instance_restarted"
	UpdateRolledBack  Code = "update_rolled_back"
	DeletionFailing   Code = "deletion_failing"
	SnapshotFailing   Code = "snapshot_failing"
	ReplicaDiffered   Code = "replica_differed"
	ReplicaFreezes    Code = "replica_freezes"
	MoveCleanup       Code = "move_cleanup"
	UnknownImage      Code = "unknown_image"
	ClientCertExpires Code = "client_certificate_expires"
)

// A WarningKind relates a type of warning to the doctor's findings. The store has only the type, so a row may change freely.
type WarningKind struct {
	// Type is the title of the warnings, and Code is sent with them.
	Type string
	Code Code
	// ReportedAs is a further code under which the doctor reports the problem; empty if there is none.
	ReportedAs Code
	// Polled is true if the leader learns of the problem by asking the members.
	Polled bool
	// HostSeverity is set if each host problem with the Code raises a warning. It is the severity of that warning.
	HostSeverity string
}

// Catalog has a row for each type of warning.
var Catalog = []WarningKind{
	{Type: state.WarnOffline, Code: MemberOffline},
	{Type: state.WarnSlow, Code: MemberSlow, ReportedAs: DiskSlow, Polled: true},
	{Type: state.WarnDiskFull, Code: DiskFull, Polled: true},
	{Type: state.WarnClusterCertificate, Code: CertExpires, ReportedAs: CertExpired},
	{Type: state.WarnMemberCertificate, Code: CertExpires, ReportedAs: CertExpired},
	{Type: state.WarnClientCertificate, Code: ClientCertExpires},
	{Type: state.WarnRollout, Code: RolloutStopped},
	{Type: state.WarnWebhook, Code: NotificationsDropped},

	{Type: state.WarnFirewall, Code: FirewallBlocks, Polled: true, HostSeverity: api.WarningHigh},
	{Type: state.WarnACL, Code: ACLUnenforced, Polled: true, HostSeverity: api.WarningHigh},
	{Type: state.WarnPoolCleanup, Code: PoolCleanup, Polled: true, HostSeverity: api.WarningLow},
	{Type: state.WarnPoolDegraded, Code: PoolDegraded, Polled: true, HostSeverity: api.WarningModerate},
	{Type: state.WarnZFSEncryption, Code: ZFSEncryption, Polled: true, HostSeverity: api.WarningHigh},
	{Type: state.WarnListener, Code: NotListening, Polled: true, HostSeverity: api.WarningModerate},

	{Type: state.WarnPool, Code: EntityErrored, ReportedAs: PoolFailed},
	{Type: state.WarnNetwork, Code: EntityErrored},
	{Type: state.WarnUnknownData, Code: UnknownData},
	{Type: state.WarnImage, Code: UnknownImage},

	{Type: state.WarnInstance, Code: InstanceDown},
	{Type: state.WarnCrashed, Code: InstanceCrashed, ReportedAs: InstanceDown},
	{Type: state.WarnUnhealthy, Code: InstanceUnhealthy},
	{Type: state.WarnRestarts, Code: InstanceRestarted, ReportedAs: InstanceUnhealthy},
	{Type: state.WarnUpdate, Code: UpdateRolledBack, ReportedAs: InstanceUnhealthy},
	{Type: state.WarnInstanceDeletion, Code: DeletionFailing},
	{Type: state.WarnSchedule, Code: SnapshotFailing},
	{Type: state.WarnMoveCleanup, Code: MoveCleanup},

	{Type: state.WarnReplica, Code: ReplicaDegraded},
	{Type: state.WarnReplicaDiffers, Code: ReplicaDiffered, ReportedAs: ReplicaDegraded},
	{Type: state.WarnFreeze, Code: ReplicaFreezes},
	{Type: state.WarnFailover, Code: Unprotected},
	{Type: state.WarnDiverged, Code: DivergedCopy},
	{Type: state.WarnBackup, Code: BackupFailing},
	{Type: state.WarnBackupRepository, Code: BackupRepository},
}

// CodeOf returns the code of a type of warning; "" for a type that a later release has raised.
func CodeOf(warningType string) Code {
	kind, _ := collect.Find(Catalog, func(k WarningKind) bool { return k.Type == warningType })
	return kind.Code
}

// PolledTypes returns the types of the warnings for which the leader asks the members.
func PolledTypes() []string {
	polled := collect.Filter(Catalog, func(k WarningKind) bool { return k.Polled })
	return collect.Map(polled, func(k WarningKind) string { return k.Type })
}

// kindsOf returns the kinds of the warnings about the problems that the doctor reports under a code.
func kindsOf(code Code) []WarningKind {
	return collect.Filter(Catalog, func(k WarningKind) bool { return k.Code == code || k.ReportedAs == code })
}

// newFinding returns a finding, with the code of the warnings about its problem. entityID is state.Problem.Entity of those.
func newFinding(severity string, code Code, members []string, entityID, cause, next string) api.Finding {
	f := api.Finding{
		Severity: severity, Code: string(code), Members: append([]string{}, members...), Cause: cause, NextStep: next, EntityID: entityID,
	}
	if kinds := kindsOf(code); len(kinds) > 0 {
		f.WarningCode = string(kinds[0].Code)
	}
	return f
}
