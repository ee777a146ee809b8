// Package findings finds out what is wrong with a cluster.
//
// Diagnose is a pure function. It gets what the replicated state says and what each member has reported, and returns
// findings, each with its cause and the next step, in words for an administrator at 3 a.m. It uses no clock and no
// network; package doctor gathers the evidence.
//
// The reports of several members together show the real cause. A member that no other member reaches is down. A
// member that only some reach is cut off from the others. Of several clocks the wrong one is that which differs from
// most.
package findings
