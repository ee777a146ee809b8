package findings

// A Code names a kind of problem, in findings and warnings. Codes are stable: scripts compare them.
type Code string

// Kinds of findings; docs/reference/findings.md explains each.
const (
	NoQuorum          Code = "no_quorum"
	WriteFailed       Code = "write_failed"
	WriteUnchecked    Code = "write_unchecked"
	StateDiffers      Code = "state_differs"
	StateUnchecked    Code = "state_unchecked"
	MemberOffline     Code = "member_offline"
	MemberHangs       Code = "member_hangs"
	MemberSlow        Code = "member_slow"
	MemberUnheard     Code = "member_unheard"
	MemberRefuses     Code = "member_refuses"
	MemberStranded    Code = "member_stranded"
	WrongServer       Code = "wrong_server"
	AddressWrong      Code = "address_wrong"
	AddressTemporary  Code = "address_temporary"
	OneWay            Code = "one_way"
	LinkBroken        Code = "link_broken"
	LinkMTU           Code = "link_mtu"
	Partition         Code = "partition"
	ClockSkew         Code = "clock_skew"
	VersionsDiffer    Code = "versions_differ"
	CommandVersion    Code = "command_version"
	DiskHangs         Code = "disk_hangs"
	DiskSlow          Code = "disk_slow"
	DiskFull          Code = "disk_full"
	DiskLow           Code = "disk_low"
	Lag               Code = "lag"
	CertExpired       Code = "certificate_expired"
	CertNotYetValid   Code = "certificate_not_yet_valid"
	CertExpires       Code = "certificate_expires"
	KeyExposed        Code = "cluster_key_exposed"
	TooFewVoters      Code = "too_few_voters"
	NoFaultTolerance  Code = "no_slack"
	SiteHasQuorum     Code = "site_has_quorum"
	ElectionTimeout   Code = "election_timeout"
	Fenced            Code = "fenced"
	Copied            Code = "copied"
	SplitBrain        Code = "rival"
	Removed           Code = "removed"
	NotReturned       Code = "not_returned"
	RemovalStuck      Code = "removal_stuck"
	MaintenanceLong   Code = "maintenance_long"
	NoneInService     Code = "none_in_service"
	EntityErrored     Code = "entity_errored"
	EntityPending     Code = "entity_pending"
	PoolFailed        Code = "pool_failed"
	NoData            Code = "no_data"
	VolumeShared      Code = "volume_shared"
	UnknownData       Code = "unknown_data"
	ReplicaDegraded   Code = "replica_degraded"
	DivergedCopy      Code = "diverged_copy"
	Unprotected       Code = "unprotected"
	BridgeSplit       Code = "bridge_split"
	TiedToHost        Code = "tied_to_host"
	ForwardDead       Code = "forward_dead"
	BackupFailing     Code = "backup_failing"
	BackupRepository  Code = "backup_repository"
	BackupUnscheduled Code = "backup_unscheduled"
	BackupIncomplete  Code = "backup_incomplete"

	InstanceDown         Code = "instance_down"
	InstanceUnhealthy    Code = "instance_unhealthy"
	NotificationsDropped Code = "notifications_dropped"

	RolloutStopped    Code = "rollout_stopped"
	FormatHeld        Code = "format_held"
	RebootRequired    Code = "reboot_required"
	GroupSharesMember Code = "group_shares_member"

	ProjectsConnected Code = "projects_connected"
	ProjectOpen       Code = "project_open"
	ForeignNetwork    Code = "foreign_network"

	RouteCaptured Code = "route_captured"
	SubnetOverlap Code = "subnet_overlap"

	TunnelBlocked   Code = "tunnel_blocked"
	TunnelMTU       Code = "tunnel_mtu"
	TunnelUnchecked Code = "tunnel_unchecked"

	MeshProblem        Code = "mesh_problem"
	MeshLinkDown       Code = "mesh_link_down"
	MeshUserspace      Code = "mesh_userspace"
	MeshRotation       Code = "mesh_rotation"
	OverlayUnencrypted Code = "overlay_unencrypted"

	LXCUnavailable        Code = "lxc_unavailable"
	IDRange               Code = "id_range"
	CgroupMissing         Code = "cgroup_missing"
	KernelLimit           Code = "kernel_limit"
	AppArmorDisabled      Code = "apparmor_disabled"
	AppArmorParserMissing Code = "apparmor_parser_missing"
	NestingDenied         Code = "nesting_denied"
	FirewallBlocks        Code = "firewall_blocks"
	ACLUnenforced         Code = "acl_unenforced"
	ACLBypassed           Code = "acl_bypassed"
	ACLNamesMembers       Code = "acl_names_members"
	HostNamesServed       Code = "host_names_served"
	RulesetFlush          Code = "ruleset_flush"
	NotListening          Code = "not_listening"
	PoolCleanup           Code = "pool_cleanup"
	PoolDegraded          Code = "pool_degraded"
	ZFSEncryption         Code = "zfs_encryption"
	ResticUnavailable     Code = "restic_unavailable"
	HostUnchecked         Code = "host_unchecked"
)

// Codes lists the codes of all findings. Catalog has those of the warnings.
func Codes() []Code {
	return []Code{
		NoQuorum, MemberOffline, MemberHangs, MemberSlow, MemberUnheard, MemberRefuses, WrongServer, AddressWrong, OneWay, LinkBroken,
		WriteFailed, WriteUnchecked, StateDiffers, StateUnchecked, LinkMTU,
		Partition, ClockSkew, VersionsDiffer, CommandVersion, DiskHangs, DiskSlow, DiskFull, DiskLow, Lag,
		CertExpired, CertNotYetValid, CertExpires, TooFewVoters, NoFaultTolerance, Fenced, Copied, SplitBrain, Removed, NotReturned,
		MemberStranded, KeyExposed,
		RemovalStuck, MaintenanceLong, NoneInService, EntityErrored, EntityPending, NoData, UnknownData, VolumeShared,
		ReplicaDegraded, DivergedCopy, Unprotected, ForwardDead, RouteCaptured, SubnetOverlap, TunnelBlocked, TunnelMTU, TunnelUnchecked,
		MeshProblem, MeshLinkDown, MeshUserspace, MeshRotation, OverlayUnencrypted,
		LXCUnavailable, IDRange, CgroupMissing, AppArmorDisabled, AppArmorParserMissing, FirewallBlocks, ACLUnenforced, HostUnchecked,
		NotListening, PoolFailed, PoolDegraded, PoolCleanup, ZFSEncryption, ResticUnavailable, ProjectsConnected, ForeignNetwork,
		KernelLimit, NestingDenied, BackupFailing, BackupRepository, BackupUnscheduled, BackupIncomplete,
		InstanceDown,
		InstanceUnhealthy, NotificationsDropped, AddressTemporary, RulesetFlush, ProjectOpen, ACLBypassed, ACLNamesMembers, HostNamesServed,
		RolloutStopped, FormatHeld, RebootRequired, GroupSharesMember, BridgeSplit, TiedToHost, SiteHasQuorum, ElectionTimeout,
	}
}
