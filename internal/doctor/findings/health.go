package findings

import (
	"fmt"

	"incusd/api"
)

// An InstanceWarning is an open warning about an instance.
type InstanceWarning struct{ Project, Name, Message string }

// health reports the open warnings about unhealthy and restarted instances, and about webhooks.
func (d *diagnosis) health() {
	for _, m := range d.Members {
		for _, w := range m.Unhealthy {
			d.add(api.SeverityWarning, InstanceUnhealthy, []string{m.Name}, w.Message+" (project "+w.Project+")",
				fmt.Sprintf("See incus info %[1]s%[2]s, and incus console %[1]s --show-log%[2]s", w.Name, api.ProjectFlag(w.Project)))
		}
		for _, message := range m.Undelivered {
			d.add(api.SeverityWarning, NotificationsDropped, []string{m.Name}, message,
				"Check that this member reaches the receiver, and check the keys logging.* in incus config show")
		}
	}
}
