package metrics

import (
	"incusd/internal/server/webhook"
	"incusd/internal/state"
)

// addOutages adds the instances that are down. Each member reports its own, except that the leader reports those of the
// members that are offline or have shut down.
func (s *samples) addOutages(scrape Scrape, own string) {
	view := scrape.View
	add := func(project, name string) {
		s.gauge("incus_instance_down", "1 while an instance should run, and does not, is fenced, or is on an offline member.", 1,
			"project", project, "name", name)
	}
	isLeftToLeader := func(m *state.Member) bool { return view.Leader != "" && (m.Offline || m.ShutDown) }
	if self, ok := view.Member(own); !ok || !isLeftToLeader(self) {
		for _, i := range scrape.Instances {
			if i.IsDown {
				add(i.Project, i.Name)
			}
		}
	}
	for _, m := range view.Members() {
		if view.Leader != own || !isLeftToLeader(m) {
			continue
		}
		for _, i := range view.InstancesOn(m.ID) {
			if scrape.Shows(i.Project) && (i.Running && m.RunsInstances() || view.OutageOf(i) != "") {
				add(i.Project, i.Name)
			}
		}
	}
}

// addHealth adds the instances of this member that have a health check or recent restarts.
func (s *samples) addHealth(all []Instance) {
	for _, i := range all {
		report, labels := i.Health, []string{"project", i.Project, "name", i.Name}
		if report.Health == nil && report.Restarts == nil && report.Problem == "" {
			continue
		}
		restarts := 0
		if report.Restarts != nil {
			restarts = report.Restarts.Count
		}
		s.gauge("incus_instance_unhealthy", "1 from when an instance becomes unhealthy until a probe passes.",
			one(report.Problem != ""), labels...)
		s.gauge("incus_instance_restarts", "Automatic restarts since an instance last worked for five minutes.", float64(restarts), labels...)
	}
}

func (s *samples) addWebhooks(all []webhook.Counts) {
	for _, c := range all {
		s.counter("incus_webhook_delivered_total", "Events that this member has delivered to a webhook.", float64(c.Delivered), "target", c.Name)
		s.counter("incus_webhook_dropped_total", "Events for a webhook that this member has dropped.", float64(c.Dropped), "target", c.Name)
		s.gauge("incus_webhook_queued", "Events that wait on this member for a webhook.", float64(c.Queued), "target", c.Name)
	}
}
