package doctor

import (
	"context"
	"time"

	"incusd/internal/peer"
	"incusd/internal/state"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
)

// PathReport is the path at which a member reports about itself.
const PathReport = "/internal/cluster/report"

// A Config has what a Doctor needs.
type Config struct {
	// ID returns the ID of this member.
	ID func() string
	// Report reports about this member; see Reporter.Report.
	Report func(ctx context.Context, requester string) api.MemberReport
	// Contacts returns the contacts of the leader. If no leader answers before ctx ends, it returns those of this
	// member.
	Contacts func(ctx context.Context) (raftstore.Contacts, error)
	// ProbeWrite commits a change without effect through this member; see raftstore.Store.ProbeWrite.
	ProbeWrite func(ctx context.Context) error
	// Mark and Digest are those of raftstore.Store.
	Mark   func(ctx context.Context) (uint64, error)
	Digest func(ctx context.Context, index uint64) (state.Digest, error)
	// RoundTrip returns the longest round trip between members, which the timeouts follow.
	RoundTrip func() time.Duration
	// Peer returns the transport to another member, for URLs of its address.
	Peer peer.Transports
	// PlanEvacuation is evacuation.Service.PlanOn.
	PlanEvacuation func(ctx context.Context, view *state.View, m *state.Member, mode string) ([]api.ClusterEvacuationStep, error)
	Now            func() time.Time
}

// A Doctor collects the members' reports, and diagnoses the cluster with them.
type Doctor struct{ cfg Config }

// New returns a Doctor.
func New(cfg Config) *Doctor { return &Doctor{cfg} }

// Report reports about this member. It tries to reach the other members, among them requester (an ID, which may be
// empty), and blocks like Reporter.Report.
func (d *Doctor) Report(ctx context.Context, requester string) api.MemberReport {
	return d.cfg.Report(ctx, requester)
}

// Diagnose returns the findings about the cluster of view. It asks all members for their reports, has each of them commit a
// change, and compares their state. Members that do not answer delay it by reportTimeout, a change that hangs by writeTimeout,
// and a large state by digestTimeout.
func (d *Doctor) Diagnose(ctx context.Context, view *raftstore.View) api.Diagnosis {
	return d.diagnose(ctx, view, true)
}

// DiagnoseWithoutDigests is Diagnose for callers that repeat it often. It omits the comparison, which reads the whole state.
func (d *Doctor) DiagnoseWithoutDigests(ctx context.Context, view *raftstore.View) api.Diagnosis {
	return d.diagnose(ctx, view, false)
}

func (d *Doctor) diagnose(ctx context.Context, view *raftstore.View, withDigests bool) api.Diagnosis {
	if !view.Cluster().Enabled {
		return d.diagnoseStandalone(ctx, view)
	}
	e := evidenceOf(view, d.cfg.Now(), d.cfg.ID(), d.examine(ctx, view))
	if findings.MayCommit(e) { // otherwise each change would wait for a leader
		d.checkWrites(ctx, view, e.Members)
	}
	if compared := findings.Comparable(e); withDigests && len(compared) > 0 {
		digests := d.collectDigests(ctx, view, compared)
		for i, m := range e.Members {
			e.Members[i].Digest = digests[m.ID]
		}
	}
	return diagnosisOf(e)
}

// diagnoseStandalone omits the checks that concern a cluster.
func (d *Doctor) diagnoseStandalone(ctx context.Context, view *raftstore.View) api.Diagnosis {
	report := d.cfg.Report(ctx, "")
	e := evidenceOf(view, d.cfg.Now(), "", map[string]examination{d.cfg.ID(): {report: &report}})
	for i := range e.Members {
		e.Members[i].Name = e.By
	}
	d.checkWrites(ctx, view, e.Members)
	out := diagnosisOf(e)
	out.Findings = findings.DiagnoseStandalone(e)
	out.Checked = []string{"writes", "the disk", "network forwards", "backups", "health checks", findings.HostChecks}
	return out
}

// Health returns what the leader knows about the members of view. Without a leader it returns what this member knows.
func (d *Doctor) Health(ctx context.Context, view *raftstore.View) (api.ClusterHealth, error) {
	ctx, cancel := contactsTimeout().Start(ctx, d.cfg.RoundTrip)
	defer cancel()
	contacts, err := d.cfg.Contacts(ctx)
	if err != nil {
		return api.ClusterHealth{}, err
	}
	return healthOf(view, contacts), nil
}

func healthOf(view *raftstore.View, contacts raftstore.Contacts) api.ClusterHealth {
	out := api.ClusterHealth{Term: contacts.Term, LastIndex: contacts.LastIndex, Members: []api.MemberHealth{}}
	known := make(map[string]raftstore.Contact)
	for _, contact := range contacts.Members {
		known[contact.ID] = contact
	}
	for _, m := range view.Members() {
		row := api.MemberHealth{Name: m.Name, Role: membership.RoleOf(view, m)}
		if m.Offline {
			row.OfflineSince = m.Since
		}
		contact, isKnown := known[m.ID]
		switch {
		case m.ID == contacts.From:
			out.From, row.Build = m.Name, contacts.Build
			if contacts.Leads {
				out.Leader, row.Role = m.Name, "leader"
				row.LastContactMS = new(int64)
				row.MatchIndex = &out.LastIndex
				row.Lag = new(uint64)
			}
		case isKnown:
			fillContact(&row, contact, contacts)
		}
		out.Members = append(out.Members, row)
	}
	return out
}

// fillContact adds what is known about the connection to a member. Some of it only a leader knows.
func fillContact(row *api.MemberHealth, contact raftstore.Contact, contacts raftstore.Contacts) {
	row.Build = contact.Build
	if contact.Heard {
		ago := contact.Ago.Milliseconds()
		row.LastContactMS = &ago
	}
	if contacts.Leads && contact.Match > 0 {
		match, lag := contact.Match, contacts.LastIndex-min(contact.Match, contacts.LastIndex)
		row.MatchIndex, row.Lag = &match, &lag
	}
}
