// Package entities manages a cluster's resources: storage pools, networks, storage volumes, profiles and projects.
//
// It has three parts:
//
//   - Pure functions of a view, such as Pool, render the desired state as API objects.
//   - A Service changes the desired state. It validates a request, proposes commands, and waits for the members'
//     reports.
//   - An Applier reconciles each member's host. It plans steps with a pure function of the changed rows and the
//     member's local records. A Machine executes and records the steps, with one driver per kind of entity.
//     It also probes the member's pools, and reports those whose disk has failed.
//
// Invariants:
//
//   - A member records a resource before creating it, so a crash leaves nothing that the next start cannot find.
//   - A missing row never causes a removal. A member removes an entity because its row says so, or because the entity
//     was created for a database that this server has abandoned. In that case it deletes volumes, and pools that have
//     any, only on a recorded request.
//   - A member that fails to create a new pool or network reports that. The others keep theirs.
//   - If one member fails to apply a change, the change is rolled back on all. The command that reports the failure
//     does that, so it does not depend on the requesting client.
//
// The package knows nothing of HTTP, Raft or authorization. The packages storage and network implement pools and
// networks on a host.
package entities
