package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// Diagnose returns the findings, the most severe first.
func Diagnose(e Evidence) []api.Finding {
	d := newDiagnosis(e)
	if d.notParticipating() {
		return d.findings // its knowledge of the other members is out of date
	}
	for _, check := range []func(){
		d.quorum, d.addresses, d.unresponsive, d.slow, d.links, d.tunnels, d.leaders, d.clocks, d.versions, d.disks, d.lag,
		d.certificates, d.voters, d.transitions, d.awaited, d.entities, d.unknownData, d.replicas, d.forwards, d.hosts,
	} {
		check()
	}
	slices.SortStableFunc(d.findings, func(a, b api.Finding) int { return cmp.Compare(severityOrder[a.Severity], severityOrder[b.Severity]) })
	return d.findings
}

var severityOrder = map[string]int{api.SeverityError: 0, api.SeverityWarning: 1, api.SeverityNotice: 2}

// A diagnosis is one run of Diagnose.
type diagnosis struct {
	Evidence
	// probes has the result of each attempt to connect, by the two members.
	probes   map[link]api.PeerReach
	findings []api.Finding
}

// add adds a finding. cause and next are whole sentences without a full stop.
func (d *diagnosis) add(severity string, code Code, members []string, cause, next string) {
	d.findings = append(d.findings, api.Finding{
		Severity: severity, Code: string(code), Members: append([]string{}, members...), Cause: cause, NextStep: next,
	})
}

// reported lists the members that answered.
func (d *diagnosis) reported() []Member {
	return slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return m.Report == nil })
}

// followers lists the members that answered and have opened their store.
func (d *diagnosis) followers() []Member {
	return slices.DeleteFunc(d.reported(), func(m Member) bool { return m.Report.Raft == nil })
}

func (d *diagnosis) allVoters() []Member {
	return slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !m.Voter })
}

func (d *diagnosis) member(name string) (Member, bool) {
	i := slices.IndexFunc(d.Members, func(m Member) bool { return m.Name == name })
	if i < 0 {
		return Member{}, false
	}
	return d.Members[i], true
}

// alive reports whether a member runs at this moment: it has answered, or another member reaches it.
func (d *diagnosis) alive(m Member) bool { return m.Report != nil || len(d.reachedBy(m)) > 0 }

// selfFenced reports whether a member's own report says that it is fenced. It has met a cluster that was recovered
// without it, and the replicated state here may lack that recovery.
func (m Member) selfFenced() bool { return m.Report != nil && m.Report.ShutOut != "" }

// copied reports whether a copy of the member's host answers in its place. Such a copy fences itself.
func (m Member) copied() bool { return m.selfFenced() && m.Report.ShutOutReason == api.MemberCopied }

func names(members []Member) []string {
	out := make([]string, len(members))
	for i, m := range members {
		out[i] = m.Name
	}
	return out
}

// list joins names for a sentence: "a, b and c".
func list(names []string) string {
	switch n := len(names); n {
	case 0:
		return "none"
	case 1:
		return names[0]
	default:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
}

// verb returns one if subject has one element, and many otherwise.
func verb[T any](subject []T, one, many string) string {
	if len(subject) == 1 {
		return one
	}
	return many
}

// count returns a text such as "1 voter" or "3 voters".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// since says when something began, as a date and as a duration. The date helps to compare logs.
func (d *diagnosis) since(t time.Time) string {
	return fmt.Sprintf("since %s (%s ago)", formatTime(t), formatDuration(d.Now.Sub(t)))
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

// formatDuration returns a duration as text with two units at most.
func formatDuration(t time.Duration) string {
	t = max(t, 0)
	switch {
	case t < 10*time.Second:
		return t.Round(100 * time.Millisecond).String()
	case t < time.Minute:
		return t.Round(time.Second).String()
	case t < time.Hour:
		return strings.TrimSuffix(t.Round(time.Minute).String(), "0s")
	case t < 48*time.Hour:
		return strings.TrimSuffix(t.Round(time.Hour).String(), "0m0s")
	}
	return count(int(t.Hours()/24), "day")
}

func milliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
