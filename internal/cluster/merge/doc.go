// Package merge lets a standalone server, or the only member of a cluster, join a cluster with its instances and volumes.
//
// [NewPlan] is a pure function of the server's [Inventory], the cluster's state and the request. It decides the names, and rehearses
// each import on a copy of the cluster's tables, so that every rule of the cluster yields a conflict in advance. An [Importer]
// executes the plan on the joining server.
//
// Invariants:
//
//   - An instance's expanded configuration and devices stay the same, apart from the renames of the plan.
//   - No object of the cluster changes, and no volume is deleted or copied.
//   - Nothing on the host changes until the cluster has the rows. Every later step can be repeated.
//
// The [design](../DESIGN.md#a-join-with-data) has the order of the steps.
package merge
