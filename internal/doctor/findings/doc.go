// Package findings turns evidence about a cluster into findings, each with a cause and a next step for an administrator.
//
// Diagnose is a pure function of the replicated state and the members' reports. It uses neither clock nor network;
// package doctor gathers the evidence.
//
// Catalog gives each type of warning a code, and relates it to the findings about the same problem.
//
// A cause often follows only from several reports together. A member that no other member reaches is offline, but one
// that only some reach is partitioned. Of several clocks, the wrong one is that which differs from the majority.
package findings
