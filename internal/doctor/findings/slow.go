package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"incusd/api"
)

// The causes of a slow member. The values are stored in warnings, and are labels of a metric.
const (
	CauseDisk    = "disk"
	CauseCPU     = "processor"
	CauseNetwork = "network"
	// CauseUnknown: the member answers slowly, and has returned no report.
	CauseUnknown = "unknown"
)

// A Slowness is one reason why a member is slow.
type Slowness struct {
	// Member is the member's ID.
	Member string
	// Cause is one of the Cause constants. Text is a sentence without a full stop.
	Cause, Text string
}

// Slow returns which members are slow, and why. Of the reports it needs only the part in Raft, the times of disks and
// pauses, and the leader's heartbeats.
func Slow(e Evidence) (all []Slowness) {
	beats := (&diagnosis{Evidence: e}).heartbeats() // without the links, which are not needed
	for _, m := range e.Members {
		all = append(all, slowness(m, beats)...)
	}
	return all
}

// heartbeats says how fast the members answer the leader. The disk has no part in that.
type heartbeats struct {
	leader Member
	// timed has the members with enough heartbeats for a percentile, by name. late counts those that answer slowly.
	timed map[string]api.PeerReach
	late  int
}

func (d *diagnosis) heartbeats() heartbeats {
	leader, ok := d.leader()
	if !ok {
		return heartbeats{}
	}
	beats := heartbeats{leader: leader, timed: make(map[string]api.PeerReach)}
	for _, p := range leader.Report.Peers {
		if p.Heartbeats >= minHeartbeats {
			beats.timed[p.Name] = p
			if beats.isLate(p) {
				beats.late++
			}
		}
	}
	return beats
}

func (b heartbeats) isLate(p api.PeerReach) bool {
	return milliseconds(p.HeartbeatP90MS) > b.leader.scaled(slowHeartbeat)
}

// symptom says what the heartbeats show of a member; "" if they are in time. If all members seem slow to the leader,
// the leader itself is slow.
func (b heartbeats) symptom(m Member) string {
	leaderIsSlow := b.late == len(b.timed) && (b.late > 1 || b.late == 1 && wasPaused(b.leader))
	switch p := b.timed[m.Name]; {
	case leaderIsSlow && m.Name == b.leader.Name:
		return fmt.Sprintf("The leader %s receives all responses late: the 90th percentile of its heartbeats exceeds %s", m.Name,
			m.scaled(slowHeartbeat))
	case !leaderIsSlow && b.isLate(p):
		return fmt.Sprintf("%s responds slowly: the 90th percentile of the last %d heartbeats is %s", m.Name, p.Heartbeats,
			rounded(p.HeartbeatP90MS))
	}
	return ""
}

// wasPaused reports whether a member's daemon has recently had several long scheduling delays.
func wasPaused(m Member) bool {
	return m.Report != nil && milliseconds(m.Report.Pauses.P99MS) > longPause
}

func slowness(m Member, beats heartbeats) (all []Slowness) {
	if m.Offline {
		return nil
	}
	add := func(cause, format string, args ...any) {
		all = append(all, Slowness{Member: m.ID, Cause: cause, Text: fmt.Sprintf(format, args...)})
	}
	var report api.MemberReport
	if m.Report != nil {
		report = *m.Report
	}
	symptom, pauses, disk := beats.symptom(m), report.Pauses, report.Disk
	if symptom == "" && pauses.Count >= minPauses && milliseconds(pauses.P90MS) > longPause {
		symptom = m.Name + " responds slowly"
	}
	switch {
	case symptom == "":
	case wasPaused(m):
		add(CauseCPU, "%s; the cause is its CPU: its daemon has a scheduling delay of up to %s", symptom, rounded(pauses.P99MS))
	case pauses.Count > 0:
		add(CauseNetwork, "%s; the cause is the network: its daemon has no scheduling delay", symptom)
	default:
		add(CauseUnknown, "%s; the cause is unknown because it returned no report", symptom)
	}
	// A write also seems slow if the daemon is descheduled in the middle of it.
	isSlow := milliseconds(disk.P99MS-pauses.P99MS) > slowWrite || milliseconds(disk.P50MS-pauses.P99MS) > slowMedianWrite
	if isSlow && disk.Writes >= minWrites && milliseconds(disk.StalledMS) <= hangingWrite {
		add(CauseDisk, "The disk of %s is slow: the 99th percentile of the last %d log writes is %s, and the maximum %s",
			m.Name, disk.Writes, rounded(disk.P99MS), rounded(disk.MaxMS))
	}
	return all
}

func rounded(ms float64) time.Duration { return milliseconds(ms).Round(time.Millisecond) }

// slowSteps has the next step for each cause.
var slowSteps = map[string]string{
	CauseDisk:    "on %s, check for other disk activity (iostat -x 1, iotop), or move the state directory to a faster disk",
	CauseCPU:     "on %s, check the load, swapping and steal time (top, vmstat 1), and the resource limits of the daemon's service",
	CauseNetwork: "check the latency and packet loss between %s and the other members (ping, mtr, ip -s link)",
	CauseUnknown: "check the load and memory of %s (top, vmstat 1), and the network path to it",
}

// slow adds the findings about slow members. Such a member may be too slow to report in time, and in a large cluster the
// leader reports only about some. Then the leader's warnings count, for which it has waited longer.
func (d *diagnosis) slow() {
	beats := d.heartbeats()
	for _, m := range d.Members {
		all := slowness(m, beats)
		_, timed := beats.timed[m.Name]
		if len(m.Slow) > 0 && (m.Report == nil || len(all) == 0 && !timed && m.Name != beats.leader.Name) {
			all = m.Slow
		}
		for _, s := range all {
			code, next := MemberSlow, fmt.Sprintf(cmp.Or(slowSteps[s.Cause], slowSteps[CauseUnknown]), m.Name)
			if s.Cause == CauseDisk {
				code = DiskSlow
			}
			switch {
			case m.Name != beats.leader.Name || len(d.Members) == 1:
			case s.Cause == CauseNetwork && !d.hasFastLinkWithout(m.Name):
				if step := d.electionTimeoutStep(); step != "" {
					next += "; " + step
				}
			default:
				next += "; until that is fixed, transfer leadership: incus admin cluster transfer-leader NAME"
			}
			d.addAbout(s.Cause, api.SeverityWarning, code, []string{m.Name}, s.Text, next)
		}
	}
}

// onlySlow reports whether a problem in reaching a member means no more than that it is slow: the leader has contact with it.
func onlySlow(m Member, problem string) bool {
	return isTimeoutProblem(problem) && slices.ContainsFunc(m.Slow, func(s Slowness) bool {
		return s.Cause != CauseDisk
	})
}
