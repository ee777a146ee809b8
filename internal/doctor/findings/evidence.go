package findings

import (
	"time"

	"incusd/api"
)

// Evidence is everything on which a diagnosis is based.
type Evidence struct {
	// Now is the time by the clock of By, the member that runs the diagnosis.
	Now time.Time
	By  string
	// Stale is true if By could not reach a leader. Then the state is what By last knew.
	Stale bool
	// Exclusion is api.MemberRemoved, MemberFenced or MemberCopied if By does not participate in the cluster.
	Exclusion api.Reason
	// Clustered is false for a standalone server.
	Clustered bool
	// TargetVoters is the desired number of voters.
	TargetVoters int
	Members      []Member
	Entities     []Entity
	Awaited      []Awaited
	Tenants      []Tenant
	OpenProjects []OpenProject
	Rollout      Rollout
	Elections    Elections
	// KeyExposedTo names the forcibly removed members that have the current cluster key.
	KeyExposedTo []string
	// ACLBypasses has the proxy devices that hide their clients from ACLs.
	ACLBypasses []ACLBypass
	// MemberRules has the rules of ACLs that may name the members in place of the clients.
	MemberRules []MemberRule
	// HostNamesServed names the bridges that serve the host's /etc/hosts to tenants.
	HostNamesServed []string
	// WithoutData has the instances and volumes whose data are missing.
	WithoutData []api.RecordWithoutData
	// SharedVolumes has the custom volumes that several instances may write to.
	SharedVolumes []SharedVolume
	// BridgeOutages has the networks that a failover would break.
	BridgeOutages []BridgeOutage
	// Warnings has the open warnings. For replicas, it has the present problems, which the warnings follow with a delay.
	Warnings []Warning
	// Unscheduled has the instances and volumes that are neither backed up by a schedule nor excluded, once there is a repository.
	Unscheduled []api.RecordWithoutData
	// NoDefault names a repository that could be the default; "" if one is, or if there are none.
	NoDefault string
	// Incomplete has the instances whose backups lack a writable host path.
	Incomplete []IncompleteBackups
	// Overlays has the overlay networks, by name.
	Overlays map[string]Overlay
}

// An Overlay has the settings of an overlay network that decide its MTU and its encryption.
type Overlay struct {
	IPv6 bool
	// Payload is the largest IP packet that the members' underlay interfaces carry without fragmentation.
	Payload int
	// Mesh is true if the tunnels run over the mesh. Exposed is true if they do not, although nobody has asked for clear text.
	Mesh, Exposed bool
	// Obstacles has the settings that keep an exposed overlay off the mesh.
	Obstacles []api.Error
	// Public has the members whose end of a tunnel has a public address.
	Public []string
}

// Awaited is a member that a restore has dropped, with the number of its instances and volumes.
type Awaited struct {
	Name               string
	Instances, Volumes int
	// NameReused says that a current member has its name, so a command with that name would affect the wrong server.
	NameReused bool
	// Forwards describes its network forwards, which no member has.
	Forwards []string
}

// A Member has what the state says about a member, and what the member itself has reported.
type Member struct {
	Name, ID, Address string
	// MeshPort is the member's UDP port in the mesh, and MeshEndpoint its key cluster.mesh_endpoint.
	MeshPort     int
	MeshEndpoint string
	// Role is voter, stand-by or spare. Voter is true while the member has a vote in Raft.
	Role  string
	Voter bool
	// Domain is the failure domain; empty for the default one.
	Domain string
	// Witness is true for a member that runs no containers by design.
	Witness bool
	// Offline is set by the leader. Since is the time of the leader's last contact with the member.
	Offline bool
	Since   time.Time
	// Maintenance is empty, evacuating, evacuated or restoring.
	Maintenance      string
	MaintenanceSince time.Time
	// Stopping is true if the member has announced its shutdown.
	Stopping bool
	// Removing is when the removal of the member began; zero if it is not being removed.
	Removing time.Time
	// Fenced is true if the cluster was recovered without the member.
	Fenced bool
	// SplitBrain is true if the member runs in another cluster that was recovered from the same one.
	SplitBrain bool
	// Report is the member's report. If there is none, Problem says why, by one of api's Reach constants.
	Report          *api.MemberReport
	Problem, Detail string
	// Write is the outcome of a change through the member; nil if none was tried.
	Write *api.WriteCheck
	// Digest has the hash of each table, at the same log index for all members; nil if the member has not given it.
	Digest map[string]string
	// Offset is how far the member's clock is ahead of By's. It may be wrong by Uncertainty.
	Offset, Uncertainty time.Duration
	ClockKnown          bool
	// Slow has what the leader's warnings say about the member's speed.
	Slow []Slowness
	// ShutDown says that it has stopped its containers for a shutdown.
	ShutDown bool
	// AutoEvacuated says that healing or a shutdown has evacuated the member.
	AutoEvacuated bool
	// Outages has those of its instances that the cluster state shows. Its report has the others too.
	Outages []api.InstanceOutage
	// Groups has the names of its running instances, by their placement group.
	Groups map[PlacementGroup][]string
	// HasInstances and HasPrivileged decide which problems of the host matter.
	HasInstances, HasPrivileged bool
}

// An Entity is a pool, network or volume that a member has not reconciled.
type Entity struct {
	ID string
	// Kind is a noun for messages, such as "storage pool".
	Kind, Name string
	// Member is the member's name. Errored is false if the member has only not finished yet.
	Member  string
	Errored bool
	Reason  string
	// Failed is true if the entity is a pool whose disk has failed.
	Failed bool
	// Retries is true if the member needs no request to try again.
	Retries bool
}

// Checked lists what Diagnose checks.
func Checked() []string {
	return []string{
		"quorum", "writes", "unreachable or slow members", "connectivity in both directions", "agreement on the leader", "clocks",
		"versions", "disks", "replication lag", "equal state", "certificates", "number of voters", "recovery, removal and maintenance",
		"storage pools, networks and volumes", "overlay tunnels", "network forwards", "backups", "health checks", HostChecks,
	}
}

// The thresholds of findings.
const (
	// electionTime is how long the cluster may be without a leader at defaultElection. It grows with the election timeout.
	electionTime    = 3 * time.Second
	defaultElection = 350 * time.Millisecond
	// clockWarning is how far a clock may be off. Beyond clockError servers cannot join.
	clockWarning = 5 * time.Second
	clockError   = time.Minute
	// slowWrite bounds the 99th percentile of the write latency, and slowMedianWrite the median.
	// At least minWrites must have been measured.
	slowMedianWrite = 100 * time.Millisecond
	slowWrite       = 250 * time.Millisecond
	minWrites       = 10
	// slowHeartbeat bounds the 90th percentile of the heartbeats' round trips at defaultElection, and grows with the election
	// timeout. At least minHeartbeats must have been measured.
	slowHeartbeat = 200 * time.Millisecond
	minHeartbeats = 20
	// longPause bounds the 90th percentile of a daemon's scheduling delay. At least minPauses must have been measured.
	minPauses = 50
	longPause = 100 * time.Millisecond
	// hangingWrite is how long a single write may take.
	hangingWrite = 3 * time.Second
	// lagEntries is how many entries a member may be behind.
	lagEntries = 1000
	// certificateTime is how long before its expiry a certificate is a finding.
	certificateTime = 60 * 24 * time.Hour
	// transitionTime is how long a removal, an evacuation or a restoration may take. evacuatedTime is how long a member may
	// stay evacuated.
	transitionTime = 10 * time.Minute
	evacuatedTime  = 24 * time.Hour
)

// A disk is nearly full if little is free both in bytes and in per cent. So a small disk that is almost empty is not
// nearly full, and neither is a large one with much room in its last per cent.
const (
	lowBytes, lowPercent   = 2 << 30, 10
	fullBytes, fullPercent = 200 << 20, 5
)
