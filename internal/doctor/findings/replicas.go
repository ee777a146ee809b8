package findings

import "incusd/api"

// replicas reports the instances that are not replicated as configured, and the diverged copies that await a decision.
func (d *diagnosis) replicas() {
	for _, m := range d.Members {
		for _, message := range m.Replicas {
			d.add(api.SeverityWarning, ReplicaDegraded, []string{m.Name}, "Replica of "+message,
				"See incus replica list --all-projects. After a difference, run incus replica verify. "+
					"If the owner is lost, take over with incus replica promote")
		}
		for _, message := range m.Unprotected {
			d.add(api.SeverityWarning, Unprotected, []string{m.Name}, "No automatic failover for "+message,
				"Fix the cause, or set replication.failover=manual; see incus replica list --all-projects")
		}
		for _, message := range m.Diverged {
			d.add(api.SeverityWarning, DivergedCopy, []string{m.Name}, message,
				"Turn it into an instance with incus replica diverged recover, or delete it with incus replica diverged discard")
		}
	}
}
