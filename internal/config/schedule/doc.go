// Package schedule interprets the keys snapshots.pattern, snapshots.schedule and snapshots.expiry, which instances and custom
// volumes share. Its functions are pure: the caller supplies the time, in the zone that the keys refer to.
package schedule
