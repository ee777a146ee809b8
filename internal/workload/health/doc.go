// Package health runs the health checks of this member's containers, and schedules their automatic restarts.
//
// The decisions are pure functions: Resolve derives a Check from the configuration, a verdict follows the results of its
// probes, and a backoff spaces out the restarts. The Monitor keeps these values in memory, and has one goroutine for each
// container with a check. A probe needs neither the store nor a quorum. Only changes leave the member, as events and warnings.
//
// The package neither starts nor stops a container: the instance's runner asks whether a restart is due. It knows nothing of
// replicas, so a failed check cannot cause a failover.
package health
