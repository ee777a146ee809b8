// Package placement chooses the cluster member for an instance.
//
// Choose is the decision: a pure function of a Request and its Candidates, which explains its result. A Planner derives
// the candidates from the replicated state, and asks only the winning member for its free memory and pool space, so the
// cost of a launch does not grow with the cluster. Measurements are never written to the log.
// The winner also says whether it could start the instance. All members are asked that only if the winner could not, or does
// not respond. An idle cluster measures nothing.
//
// Launches of a placement group are decided by the leader, which counts each one until its row exists. These
// reservations are in memory: launches that overlap a change of the leader may share a member.
package placement
