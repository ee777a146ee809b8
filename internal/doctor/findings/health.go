package findings

import "incusd/api"

// HealthFindings returns the findings about health checks and notifications, which also apply to a standalone server.
func HealthFindings(e Evidence) []api.Finding {
	d := newDiagnosis(e)
	d.health()
	return d.findings
}

// health reports the open warnings about unhealthy and restarted instances, and about webhooks.
func (d *diagnosis) health() {
	for _, m := range d.Members {
		for _, message := range m.Unhealthy {
			d.add(api.SeverityWarning, InstanceUnhealthy, []string{m.Name}, message, "See incus info NAME, and incus console NAME --show-log")
		}
		for _, message := range m.Undelivered {
			d.add(api.SeverityWarning, NotificationsDropped, []string{m.Name}, message,
				"Check that this member reaches the receiver, and check the keys logging.* in incus config show")
		}
	}
}
