package hosts

import "testing"

// Unlike incus stop, which kills such a program after ten seconds.
//
//test:long
func TestUpdateDoesNotKillAnApplicationForIgnoringItsSignal(t *testing.T) {
	h := withApplications(t)
	h.launchScript("deaf", "trap '' TERM"+readyLoop)
	h.sh("incus update deaf app2 --discard --kill-after 13 2>&1", `cause: update: not shut down after 13 s`)
	h.sh("incus stop deaf 2>&1", "cause: stop request: its program ignores the stop signal")
}
