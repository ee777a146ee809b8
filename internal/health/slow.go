package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"incusd/api"
)

// What makes a member slow.
const (
	CauseDisk      = "disk"
	CauseProcessor = "processor"
	CauseNetwork   = "network"
	// CauseUnknown: the member answers slowly, and has not said how it is.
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
	// timed has the members with enough heartbeats to be judged, by name. late counts those that answer slowly.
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
		if p.Heartbeats >= enoughAnswers {
			beats.timed[p.Name] = p
			if isLate(p) {
				beats.late++
			}
		}
	}
	return beats
}

func isLate(p api.PeerReach) bool { return milliseconds(p.HeartbeatP90MS) > slowAnswer }

// symptom says what the heartbeats show of a member; "" if they are in time. If all members seem slow to the leader,
// the leader itself is slow.
func (b heartbeats) symptom(m Member) string {
	leaderIsSlow := b.late == len(b.timed) && (b.late > 1 || b.late == 1 && wasPaused(b.leader))
	switch p := b.timed[m.Name]; {
	case leaderIsSlow && m.Name == b.leader.Name:
		return fmt.Sprintf("%s, which leads, gets all answers late: one heartbeat in ten takes more than %s", m.Name, slowAnswer)
	case !leaderIsSlow && isLate(p):
		return fmt.Sprintf("%s answers slowly: of the last %d heartbeats one in ten took %s or more", m.Name, p.Heartbeats, rounded(p.HeartbeatP90MS))
	}
	return ""
}

// wasPaused reports whether a member's daemon was kept waiting several times lately.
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
	if symptom == "" && pauses.Count >= enoughPauses && milliseconds(pauses.P90MS) > longPause {
		symptom = m.Name + " answers slowly"
	}
	switch {
	case symptom == "":
	case wasPaused(m):
		add(CauseProcessor, "%s; the cause is its processor: its daemon waits up to %s until it gets to run", symptom, rounded(pauses.P99MS))
	case pauses.Count > 0:
		add(CauseNetwork, "%s; the cause is the network: its daemon runs without delay", symptom)
	default:
		add(CauseUnknown, "%s; the cause is not known, since it has not said how it is", symptom)
	}
	// A write also seems slow if the daemon is kept waiting in the middle of it.
	isSlow := milliseconds(disk.P99MS-pauses.P99MS) > slowWrite || milliseconds(disk.P50MS-pauses.P99MS) > slowUsualWrite
	if isSlow && disk.Writes >= enoughWrites && milliseconds(disk.StalledMS) <= hangingWrite {
		add(CauseDisk, "The disk of %s is slow: of the last %d writes to the log one in a hundred took %s or more, the longest %s",
			m.Name, disk.Writes, rounded(disk.P99MS), rounded(disk.MaxMS))
	}
	return all
}

func rounded(ms float64) time.Duration { return milliseconds(ms).Round(time.Millisecond) }

// slowSteps has the next step for each cause.
var slowSteps = map[string]string{
	CauseDisk:      "on %s, look for what else uses the disk (iostat -x 1, iotop), or put the state directory on a faster one",
	CauseProcessor: "on %s, look at the load, at swapping and at stolen time (top, vmstat 1), and for limits of the daemon's service",
	CauseNetwork:   "look for delay and lost packets between %s and the other members (ping, mtr, ip -s link)",
	CauseUnknown:   "look at the load and the memory of %s (top, vmstat 1), and at the network that leads there",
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
			if m.Name == beats.leader.Name && len(d.Members) > 1 {
				next += "; until that is mended, let another member lead: incus admin cluster transfer-leader NAME"
			}
			d.found(api.SeverityWarning, code, []string{m.Name}, s.Text, next)
		}
	}
}

// onlySlow reports whether a problem in reaching a member means no more than that it is slow: the leader hears it.
func onlySlow(m Member, problem string) bool {
	return (problem == api.ReachTimeout || problem == api.ReachSilent) && slices.ContainsFunc(m.Slow, func(s Slowness) bool { return s.Cause != CauseDisk })
}
