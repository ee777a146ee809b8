// Package rollout reboots or upgrades the members one at a time, and stops at the first harm.
//
// The row state.Rollout has the order of the members and the current step. The leader passes the gates, and pauses a step that makes
// no progress. The member whose turn it is performs all other steps itself. Both decide with pure functions, and report the result
// in a command that names the attempt, so a late or repeated report has no effect.
//
// A member records each run of a hook in its local store before it starts the hook, and never starts it again for the same attempt.
// No lock expires: only an administrator, or the removal of a member, continues a rollout past a member that has not returned.
package rollout
