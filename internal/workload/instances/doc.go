// Package instances creates, runs and deletes the containers of this member.
//
// An instance's row in the replicated store holds its desired state and names its owner. On the owner, each instance has
// a runner, whose lock admits one operation at a time: a user's request, or a reconciliation. A request waits for a
// reconciliation, and is refused during another request.
//
// To reconcile, the runner observes the container, lets the pure function plan choose a step, executes it, and repeats.
// Requests record their intent in the row before they act, so the same steps finish or undo whatever a crash interrupts.
// A step that stops a container or deletes data is planned from a linearizable read. A container without a row is left
// alone.
//
// While the store is unavailable, the host's administrator and the daemon itself still change power states. Those go into
// a journal on the host, which overrides the rows until it is written back.
//
// Containers keep running while the daemon restarts. The package knows nothing of HTTP, LXC or storage drivers.
package instances
