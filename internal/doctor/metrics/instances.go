package metrics

import (
	"strings"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/workload/health"
)

// An Instance is a container of this member, as it was measured. A stopped one has no Values.
type Instance struct {
	Name, Project string
	Values        []runtime.Metric
	Health        health.Report
	// IsDown says that the instance has an outage.
	IsDown bool
}

// addInstances adds containers under the names of Incus. Clients take every series with the label "name" for one of these.
func (s *samples) addInstances(all []Instance) {
	for _, i := range all {
		for _, v := range i.Values {
			add := s.gauge
			if strings.HasSuffix(v.Name, "_total") && v.Name != "procs_total" && v.Name != "cpu_effective_total" {
				add = s.counter
			}
			labels := append([]string{"name", i.Name, "project", i.Project, "type", api.InstanceContainer}, v.Labels...)
			add("incus_"+v.Name, "Instance metric: "+strings.ReplaceAll(v.Name, "_", " ")+".", max(v.Value, 0), labels...)
		}
	}
}
