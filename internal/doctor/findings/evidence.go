package findings

import (
	"time"

	"incusd/api"
)

// Evidence is everything on which a diagnosis is based.
type Evidence struct {
	// Now is the time by the clock of By, the member that makes the diagnosis.
	Now time.Time
	By  string
	// Stale is true if By could not reach a leader. Then the state is what By last knew.
	Stale bool
	// Out is api.MemberRemoved, MemberFenced or MemberCopied if By takes no part in the cluster; otherwise it is
	// empty.
	Out api.Reason
	// Wanted is how many voters there should be.
	Wanted   int
	Members  []Member
	Entities []Entity
	Awaited  []Awaited
	// Overlays has the overlay networks, by name.
	Overlays map[string]Overlay
}

// An Overlay has the settings of an overlay network that decide which MTU it can have.
type Overlay struct {
	IPv6 bool
	// Payload is the largest IP packet that the members' underlay interfaces carry without fragmentation.
	Payload int
}

// Awaited is a member that a restore has dropped, with the number of its instances and volumes.
type Awaited struct {
	Name               string
	Instances, Volumes int
}

// A Member has what the state says about a member, and what the member itself has reported.
type Member struct {
	Name, ID, Address string
	// Role is voter, stand-by or spare. Voter is true while the member has a vote in Raft.
	Role  string
	Voter bool
	// Witness is true for a member that runs no containers by design.
	Witness bool
	// Offline is the leader's judgement. Since is when the leader last heard the member.
	Offline bool
	Since   time.Time
	// Maintenance is empty, evacuating, evacuated or restoring.
	Maintenance      string
	MaintenanceSince time.Time
	// Stopping is true if the member has said that it is stopping.
	Stopping bool
	// Removing is when the removal of the member began; zero if it is not being removed.
	Removing time.Time
	// Fenced is true if a recovery went on without the member.
	Fenced bool
	// Rival is true if the member runs in another cluster that was recovered from the same one.
	Rival bool
	// Report is the member's report. If there is none, Problem says why, by one of api's Reach constants.
	Report          *api.MemberReport
	Problem, Detail string
	// Offset is how far the member's clock is ahead of By's. It may be wrong by Error.
	Offset, Error time.Duration
	ClockKnown    bool
	// Slow has what the leader's warnings say about the member's speed.
	Slow []Slowness
	// UnknownData has the member's warnings about volumes and containers that the database does not know.
	UnknownData []string
	// Replicas has the problems with the replicas of its instances, and Diverged describes its diverged copies.
	Replicas, Diverged []string
	// Unprotected says why instances of the member would not fail over automatically.
	Unprotected []string
	// HasInstances and HasPrivileged decide which problems of the host matter.
	HasInstances, HasPrivileged bool
}

// An Entity is a pool, network or volume that is not what it should be on a member.
type Entity struct {
	// Kind is a word for people, such as "storage pool".
	Kind, Name string
	// Member is the member's name. Errored is false if the member has only not finished yet.
	Member  string
	Errored bool
	Reason  string
	// Failed is true if the entity is a pool whose disk has failed.
	Failed bool
}

// Checked lists what Diagnose checks.
func Checked() []string {
	return []string{
		"quorum", "unreachable or slow members", "connectivity in both directions", "agreement on the leader", "clocks", "versions",
		"disks", "replication lag", "certificates", "number of voters", "recovery, removal and maintenance",
		"storage pools, networks and volumes", "overlay tunnels", "network forwards", HostChecks,
	}
}

// Limits beyond which something is a finding.
const (
	// electionTime is how long the cluster may be without a leader.
	electionTime = 3 * time.Second
	// clockWarning is how far a clock may be off. Beyond clockError servers cannot join.
	clockWarning = 5 * time.Second
	clockError   = time.Minute
	// slowWrite is how long the slowest of a hundred writes may take, and slowUsualWrite how long every other one.
	// At least enoughWrites must have been measured.
	slowUsualWrite = 100 * time.Millisecond
	slowWrite      = 250 * time.Millisecond
	enoughWrites   = 10
	// slowAnswer is how long one heartbeat in ten may take. Fewer than enoughAnswers heartbeats are not judged.
	slowAnswer    = 200 * time.Millisecond
	enoughAnswers = 20
	// longPause is how long a daemon may have to wait, one time in ten, until it gets to run. Fewer than
	// enoughPauses times are not judged.
	enoughPauses = 50
	longPause    = 100 * time.Millisecond
	// hangingWrite is how long a single write may take.
	hangingWrite = 3 * time.Second
	// lagEntries is how many entries a member may be behind.
	lagEntries = 1000
	// certificateTime is how long before its end a certificate is a finding.
	certificateTime = 60 * 24 * time.Hour
	// workTime is how long a removal, an evacuation or a restoration may take. evacuatedTime is how long a member may
	// stay evacuated.
	workTime      = 10 * time.Minute
	evacuatedTime = 24 * time.Hour
)

// A disk is nearly full if little is free both in bytes and in per cent. So a small disk that is almost empty is not
// nearly full, and neither is a large one with much room in its last per cent.
const (
	lowBytes, lowPercent   = 2 << 30, 10
	fullBytes, fullPercent = 200 << 20, 5
)
