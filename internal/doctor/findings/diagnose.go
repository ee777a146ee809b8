package findings

import (
	"cmp"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Diagnose returns the findings, the most severe first.
func Diagnose(e Evidence) []api.Finding {
	d := newDiagnosis(e)
	if d.notParticipating() || d.stranded() {
		return d.findings // its knowledge of the other members is out of date
	}
	for _, check := range []func(){
		d.quorum, d.addresses, d.unresponsive, d.slow, d.largePackets, d.links, d.tunnels, d.leaders, d.clocks, d.versions,
		d.disks, d.lag, d.certificates, d.voters, d.transitions, d.awaited, d.entities, d.noData, d.unknownData, d.replicas,
		d.forwards, d.aclBypasses, d.hosts, d.backups, d.tenants, d.health, d.temporaryAddresses, d.rollout, d.reboots, d.placementGroups,
		d.meshMembers, d.meshLinks, d.unencrypted,
		d.memberRules, d.bridgeOutages, d.sites, d.elections, d.sharedVolumes, d.exposedKey, d.states,
		d.writes, // last, because it refers to the causes that the others have found
	} {
		check()
	}
	slices.SortStableFunc(d.findings, func(a, b api.Finding) int { return cmp.Compare(severityOrder[a.Severity], severityOrder[b.Severity]) })
	return d.findings
}

// DiagnoseStandalone returns the findings about a standalone server, in the order of the checks. It never returns nil.
func DiagnoseStandalone(e Evidence) []api.Finding {
	d := newDiagnosis(e)
	d.disks()
	for _, pool := range e.Entities {
		if pool.Failed {
			d.poolFailed(pool, e.By)
		}
	}
	d.writes()
	d.unknownData()
	for i, f := range d.findings {
		if f.Code == string(UnknownData) { // a member that has lost its database starts as a standalone server
			d.findings[i].NextStep += ". If it was a cluster member, instead " + rejoinStep("NAME")
		}
	}
	d.hosts()
	d.forwards()
	d.aclBypasses()
	d.tenants()
	d.recordsWithoutData(nil, "", e.WithoutData)
	d.sharedVolumes()
	d.backups()
	d.health()
	d.rollout()
	d.reboots()
	return append([]api.Finding{}, d.findings...)
}

var severityOrder = map[string]int{api.SeverityError: 0, api.SeverityWarning: 1, api.SeverityNotice: 2}

// A diagnosis is one run of Diagnose.
type diagnosis struct {
	Evidence
	// probes has the result of each attempt to connect, by the two members.
	probes map[link]api.PeerReach
	// narrow has the links that drop large packets, with the size of those packets. Each is there in one direction only.
	narrow   map[link]int
	findings []api.Finding
}

// add adds a finding. cause and next are whole sentences without a full stop.
func (d *diagnosis) add(severity string, code Code, members []string, cause, next string) {
	d.addAbout("", severity, code, members, cause, next)
}

// addAbout is add for a problem whose warning has an entity. The result is valid until the next finding is added.
func (d *diagnosis) addAbout(entityID, severity string, code Code, members []string, cause, next string) *api.Finding {
	d.findings = append(d.findings, newFinding(severity, code, members, entityID, cause, next))
	return &d.findings[len(d.findings)-1]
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
	return collect.Find(d.Members, func(m Member) bool { return m.Name == name })
}

// alive reports whether a member runs at this moment: it has answered, or another member reaches it.
func (d *diagnosis) alive(m Member) bool { return m.Report != nil || len(d.reachedBy(m)) > 0 }

// selfFenced reports whether a member's own report says that it is fenced. It has met a cluster that was recovered
// without it, and the replicated state here may lack that recovery.
func (m Member) selfFenced() bool { return m.Report != nil && m.Report.ShutOut != "" }

// copied reports whether a copy of the member's host answers in its place. Such a copy fences itself.
func (m Member) copied() bool { return m.selfFenced() && m.Report.ShutOutReason == api.MemberCopied }
