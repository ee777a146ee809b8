package findings

import (
	"fmt"

	"incusd/api"
)

func inspectStep(project, name string) string {
	return fmt.Sprintf("See incus info %[1]s%[2]s, and incus console %[1]s --show-log%[2]s", name, api.ProjectFlag(project))
}

// outages reports the instances of a member that should run, and do not.
func (d *diagnosis) outages(m Member) {
	all := m.Outages
	if m.Report != nil && len(m.Report.Outages) > 0 {
		all = m.Report.Outages
	}
	for _, o := range all {
		cause := fmt.Sprintf("%s (project %s) is down: %s", o.Name, o.Project, o.Cause)
		added := d.addAbout("", api.SeverityError, InstanceDown, []string{m.Name}, cause, outageStep(m, o))
		added.Project, added.Instance = o.Project, o.Name
	}
}

func outageStep(m Member, o api.InstanceOutage) string {
	accept := fmt.Sprintf(", or accept the outage with incus cluster evacuate %s --action stop", m.Name)
	switch {
	case m.AutoEvacuated && (m.Offline || m.ShutDown):
		return fmt.Sprintf("start %[1]s and run incus cluster restore %[1]s", m.Name) + accept
	case m.AutoEvacuated:
		return "run incus cluster restore " + m.Name + accept
	case m.ShutDown:
		return "start " + m.Name + accept
	}
	return inspectStep(o.Project, o.Name) + "; then run incus start, or incus stop if it may stay down"
}

// health reports the instances that are down, and the open warnings about unhealthy and restarted instances, and about webhooks.
func (d *diagnosis) health() {
	for _, m := range d.Members {
		d.outages(m)
		d.repeatWarnings(InstanceUnhealthy, m, describeUnhealthy)
		d.repeatWarnings(NotificationsDropped, m,
			withStep("", "See the receiver's answer with `incus warning test WEBHOOK --target MEMBER`, and check the keys logging.* in incus config show"))
	}
}

func describeUnhealthy(w Warning) (cause, next string) {
	if w.Instance == "" { // it was deleted
		return "", ""
	}
	return w.Message + " (project " + w.Project + ")", inspectStep(w.Project, w.Instance)
}
