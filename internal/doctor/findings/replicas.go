package findings

// replicas reports the instances that are not replicated as configured, and the diverged copies that await a decision.
func (d *diagnosis) replicas() {
	for _, m := range d.Members {
		d.repeatWarnings(ReplicaDegraded, m, withStep("Replica of ",
			"See incus replica list --all-projects. After a difference, run incus replica verify. "+
				"If the owner is lost, take over with incus replica promote"))
		d.repeatWarnings(Unprotected, m, withStep("No automatic failover for ",
			"Fix the cause, or set replication.failover=manual, which keeps a replica only with a replication.interval; "+
				"see incus replica list --all-projects"))
		d.repeatWarnings(DivergedCopy, m, withStep("",
			"Turn it into an instance with incus replica diverged recover, or delete it with incus replica diverged discard"))
	}
}
