package membership

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/controller/warnings"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// warnBefore is how long before a certificate ends a warning is raised. The cluster renews its own certificates
	// earlier than that.
	warnBefore = 60 * 24 * time.Hour
	// recountInterval is the time after which a warning with a persisting cause is counted again.
	recountInterval = 24 * time.Hour
)

// reconcileWarnings keeps the replicated warnings in line with the observed problems. A change of leader does not
// change them: most follow from replicated data, and those about slow members stay until the new leader has measured by
// itself.
func (t *term) reconcileWarnings(ctx context.Context) {
	ends := make(trust.Ends)
	var polled []state.Problem
	for _, kind := range t.set.PolledTypes {
		polled = append(polled, t.env.Store.Local().OpenWarnings(kind)...)
	}
	due := time.Now().Add(2 * t.set.SweepInterval)
	loop := controller.Loop{
		Watch: controller.Entities, Interval: t.set.SweepInterval, Retry: t.set.RetryInterval,
		Failure: "Warnings were not written; retrying",
	}
	loop.Run(ctx, t.env, func(ctx context.Context, pass *controller.Pass) error {
		if !time.Now().Before(due) {
			polled = t.set.MemberWarnings(ctx)
			due = wait.Coalesce(time.Now(), t.set.SweepInterval) // like Interval, which would otherwise add a pass
		}
		pass.RepeatAt(due)
		view := t.env.Store.Local() // the poll may have taken seconds
		report := t.warningReport(view, ends, polled)
		if report == nil {
			return nil
		}
		if err := t.propose(ctx, state.KindWarningReport, report); err != nil {
			return err
		}
		t.logWarnings(view, report)
		return nil
	})
}

func (t *term) logWarnings(view *raftstore.View, report *state.WarningReport) {
	for _, r := range report.Raise {
		if r.Type != state.WarnOffline { // liveness has logged it already
			t.env.Log.Warn(r.Message, "warning", r.Type, "member", memberName(view, r.Member))
		}
	}
}

// warningReport returns the changes of warnings to write; nil if there are none.
func (t *term) warningReport(view *raftstore.View, ends trust.Ends, polled []state.Problem) *state.WarningReport {
	if view.Cluster().Leader != t.env.Store.ID() {
		return nil
	}
	now := t.env.Now()
	return compareWarnings(view.View, append(problemsIn(view.View, ends, now), polled...), now)
}

// compareWarnings determines which observed problems are new, and which warnings are resolved. It leaves out the last
// problems if there is no room for all.
func compareWarnings(view *state.View, seen []state.Problem, now time.Time) *state.WarningReport {
	var report state.WarningReport
	lasting := make(map[string]bool)
	for _, s := range seen {
		if w, ok := view.WarningOf(s); ok && !warnings.Hides(w, s) {
			lasting[w.UUID] = true
		}
	}
	for _, w := range view.Warnings() {
		switch {
		case w.Status == api.WarningResolved, lasting[w.UUID]:
		case w.Type == state.WarnUnknownData, w.Type == state.WarnSchedule, w.Type == state.WarnBackup, w.Type == state.WarnBackupRepository:
		case w.Type == state.WarnWebhook:
		case (w.Type == state.WarnUnhealthy || w.Type == state.WarnRestarts) && view.WantsRunningOn(w.Entity, w.Member):
		default:
			report.Resolve = append(report.Resolve, w.UUID)
		}
	}
	for _, s := range seen {
		w, ok := view.WarningOf(s)
		isOpen := ok && lasting[w.UUID] && w.Status != api.WarningResolved
		if isOpen && w.Severity == s.Severity && !warnings.HasOtherCause(w, s) && now.Sub(w.LastSeen).Abs() < recountInterval {
			continue
		}
		report.Raise = append(report.Raise, state.WarningRaise{UUID: uuid.NewString(), Problem: s})
	}
	report.Raise = view.StorableRaises(report)
	if len(report.Raise)+len(report.Resolve) == 0 {
		return nil
	}
	return &report
}

// problemsIn returns the problems that the state shows, the most important first.
func problemsIn(view *state.View, ends trust.Ends, now time.Time) []state.Problem {
	var seen []state.Problem
	certificate := func(s state.Problem, what, pem, effect string) {
		if end, known := ends.Of(pem); known {
			if severity, message := expiry(what, end, effect, now); severity != "" {
				s.Severity, s.Message = severity, message
				seen = append(seen, s)
			}
		}
	}
	if c := view.Cluster(); c.Enabled {
		certificate(state.Problem{Type: state.WarnClusterCertificate}, "The cluster's certificate", c.Certificate,
			"clients that check the validity period reject the cluster; replace it: incus cluster update-certificate")
	}
	for _, m := range view.Members() {
		if m.Offline && m.Fenced == 0 {
			seen = append(seen, state.Problem{Type: state.WarnOffline, Member: m.ID, Severity: api.WarningLow, Message: offlineMessage(m)})
		}
		certificate(state.Problem{Type: state.WarnMemberCertificate, Member: m.ID}, "The certificate of "+m.Name, m.Certificate,
			"programs that check the validity period reject it")
	}
	seen = append(seen, unavailable(view, state.EntityPool, state.WarnPool)...)
	seen = append(seen, unavailable(view, state.EntityNetwork, state.WarnNetwork)...)
	seen = append(seen, slices.DeleteFunc(view.OpenWarnings(state.WarnMoveCleanup), func(p state.Problem) bool { return !view.HasMoveOn(p.Entity, p.Member) })...)
	for _, i := range view.FailedInstances() {
		if i.Phase == state.InstanceDeleting {
			seen = append(seen, state.Problem{Type: state.WarnInstanceDeletion, Member: i.MemberID, Project: i.Project, Entity: i.ID, Severity: api.WarningLow,
				Message: fmt.Sprintf("%s: %s; the deletion is retried, unless its record is dropped: incus delete --forget %s", i.Name, i.Failure, i.Name)})
			continue
		}
		if problem, ok := i.FailureProblem(); ok {
			seen = append(seen, problem)
		}
	}
	seen = append(seen, view.RolloutProblems()...)
	seen = append(seen, view.ReplicaProblems(now)...)
	seen = append(seen, view.FailoverProblems(now)...)
	seen = append(seen, view.FreezeProblems()...)
	seen = append(seen, view.ApplicationProblems()...)
	for _, c := range view.Certificates() {
		certificate(state.Problem{Type: state.WarnClientCertificate, Entity: c.Fingerprint}, fmt.Sprintf("The trusted certificate %q", c.Name), c.PEM,
			"it no longer grants access")
	}
	return append(seen, view.OpenWarnings(state.WarnImage)...) // the members raise and resolve these
}

func offlineMessage(m *state.Member) string {
	return fmt.Sprintf("Member %s has been offline since %s: %s", m.Name, stamp(m.Since), m.Reason)
}

// unavailable returns the problems of pools and networks that have failed or are degraded on a member.
func unavailable(view *state.View, kind, warning string) []state.Problem {
	var seen []state.Problem
	members := view.Members()
	for _, e := range view.Entities(kind) {
		for _, m := range members {
			part, has := e.Members[m.ID]
			// A pool or network that works except for some part has the status created, and a reason.
			fails := part.Status == state.EntityErrored || part.Failed || part.Reason != "" && part.Revision == e.Revision
			if has && fails && e.Created && !e.Deleting {
				seen = append(seen, state.Problem{Type: warning, Member: m.ID, Project: e.Project, Entity: e.ID, Severity: api.WarningHigh,
					Message: fmt.Sprintf("%s on %s: %s", e.Name, m.Name, part.Reason)})
			}
		}
	}
	return seen
}

// expiry assesses the expiry of a certificate. severity is empty if no warning is due.
func expiry(what string, end time.Time, effect string, now time.Time) (severity, message string) {
	switch {
	case !now.Before(end):
		return api.WarningHigh, fmt.Sprintf("%s expired on %s: %s", what, stamp(end), effect)
	case now.After(end.Add(-warnBefore)):
		return api.WarningModerate, fmt.Sprintf("%s expires on %s; then %s", what, stamp(end), effect)
	}
	return "", ""
}

func stamp(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }

// Warnings returns all warnings in API form, ordered by UUID. They lack their codes, which the doctor's catalog has.
func Warnings(view *raftstore.View) []api.Warning {
	out := []api.Warning{}
	for _, w := range view.Warnings() {
		out = append(out, warningOf(view, w))
	}
	return out
}

// Warning returns the warning with that UUID. It fails with NotFound.
func Warning(view *raftstore.View, id string) (api.Warning, error) {
	w, ok := view.Warning(id)
	if !ok {
		return api.Warning{}, api.Errorf(api.NotFound, "Warning not found")
	}
	return warningOf(view, w), nil
}

func warningOf(view *raftstore.View, w *state.Warning) api.Warning {
	out := api.Warning{
		WarningPut: api.WarningPut{Status: string(w.Status)}, UUID: w.UUID, Project: w.Project, Type: w.Type, Count: w.Count,
		FirstSeenAt: w.FirstSeen, LastSeenAt: w.LastSeen, LastMessage: w.Message, Severity: w.Severity, EntityID: w.Entity,
	}
	if m, ok := view.Member(w.Member); ok {
		out.Location = m.Name
	}
	out.EntityURL = entityURL(view, w, out.Location)
	return out
}

// entityURL returns the URL of what a warning is about; "" if that is gone, or has no URL.
func entityURL(view *raftstore.View, w *state.Warning, member string) string {
	if i, ok := view.Instance(w.Entity); ok {
		return i.URL()
	}
	path := ""
	switch e, isEntity := view.Entity(w.Entity); {
	case isEntity && e.Kind == state.EntityVolume:
		return api.StorageVolumeURL(e.Pool, e.Name, e.Project, member)
	case isEntity && e.Kind == state.EntityPool:
		path = "storage-pools/" + url.PathEscape(e.Name)
	case isEntity && e.Project != api.DefaultProject:
		path = "networks/" + url.PathEscape(e.Name) + "?project=" + url.QueryEscape(e.Project)
	case isEntity:
		path = "networks/" + url.PathEscape(e.Name)
	case w.Type == state.WarnClientCertificate:
		path = "certificates/" + w.Entity
	case (w.Entity == "" || w.Type == state.WarnSlow) && member != "" && view.Cluster().Enabled:
		path = "cluster/members/" + url.PathEscape(member)
	default:
		return ""
	}
	return "/" + api.APIVersion + "/" + path
}

// SetWarning sets the status of a warning to acknowledged or new. It fails with NotFound, with BadRequest for a word
// that is no status, and with NotAuthorized for resolved, which only the cluster gives. Like DeleteWarning it blocks
// until the change is committed or ctx ends.
func (s *Admissions) SetWarning(ctx context.Context, id, status string, requestor *api.EventRequestor) error {
	switch {
	case !slices.Contains([]string{api.WarningNew, api.WarningAcknowledged, api.WarningResolved}, status):
		return api.Errorf(api.BadRequest, "Invalid warning type %q", status).WithHint("use new or acknowledged")
	case status == api.WarningResolved:
		return api.Errorf(api.NotAuthorized, `Status may only be set to "acknowledge" or "new"`).
			WithHint("a warning is resolved automatically when its cause is fixed; until then, acknowledge it")
	}
	return s.env.Propose(ctx, state.KindWarningStatus, state.WarningStatus{UUID: id, Status: state.WarningState(status)}, requestor)
}

// DeleteWarning deletes a warning. If its cause lasts, the warning comes back. It fails with NotFound.
func (s *Admissions) DeleteWarning(ctx context.Context, id string, requestor *api.EventRequestor) error {
	return s.env.Propose(ctx, state.KindWarningDelete, state.WarningDelete{UUID: id}, requestor)
}
