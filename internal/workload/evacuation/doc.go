// Package evacuation moves the instances off a member for its maintenance, and back afterwards.
//
// The member itself does the work. While its row says evacuating or restoring with a mode that moves instances, its
// containers keep running, the leader leaves the state alone, and the member resumes the work after a restart. Nothing else
// is recorded: each move is planned from the current rows, and a moved instance names its origin in the entry that changes its
// owner. The containers that stay are stopped by their runners once the member is evacuated.
//
// Instances that share one of the member's own bridges go to one target if a member can take them all. A move that breaks a network
// all the same is an outage, which the plan names.
//
// If a move fails, the others continue, and the member returns to service with the remaining containers running.
//
// The owners of replicated instances replace an evacuated holder by themselves. AwaitProtection only waits for that, and reports.
//
// Before a removal, Empty moves all instances and the custom volumes too, or refuses.
package evacuation
